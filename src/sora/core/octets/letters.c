/* Replaces the letters of a text as a reader compares them; see sora/core/text.py. */
#include "octets.h"

#define KNOWN_MAX 512

/* A letter that was replaced before, as its octets in one number, and where the output has its replacement. */
typedef struct {
    uint32_t letter, size;
    size_t position;
} KnownLetter;

static const char *skip_ascii(const char *at, const char *end)
{
    for (uint64_t word; end - at >= 8; at += 8) {
        memcpy(&word, at, 8);
        if (word & 0x8080808080808080u)
            break;
    }
    while (at < end && (signed char)*at >= 0)
        at++;
    return at;
}

/* Writes what `fold` returns for a letter. Declines invalid UTF-8. */
static int write_folded(Buffer *buffer, Span letter, PyObject *fold)
{
    PyObject *text = make_string(letter);
    if (text == NULL) {
        if (PyErr_ExceptionMatches(PyExc_UnicodeDecodeError))
            PyErr_Clear();
        return 0;
    }
    PyObject *folded = PyObject_CallFunctionObjArgs(fold, text, NULL);
    int is_written = folded != NULL && write_object(buffer, folded);
    Py_DECREF(text);
    Py_XDECREF(folded);
    return is_written;
}

/* Writes the replacement of a letter. `fold` is asked only for letters that are not known. */
static int write_letter(Buffer *buffer, Span letter, PyObject *fold, KnownLetter *table)
{
    uint32_t number = 0;
    for (const char *at = letter.at; at < letter.end; at++)
        number = number << 8 | (unsigned char)*at;
    KnownLetter *known = &table[(number ^ number >> 8 << 6) % KNOWN_MAX];
    if (known->letter == number) {
        if (reserve(buffer, known->size) != NULL)
            write_octets(buffer, (Span){buffer->begin + known->position, buffer->begin + known->position + known->size});
        return buffer->begin != NULL;
    }
    size_t position = get_position(buffer);
    if (!write_folded(buffer, letter, fold) || buffer->begin == NULL)
        return 0;
    *known = (KnownLetter){number, (uint32_t)(get_position(buffer) - position), position};
    return 1;
}

static int write_letters(Buffer *buffer, Span text, PyObject *fold)
{
    KnownLetter table[KNOWN_MAX] = {{0}};
    while (text.at < text.end && buffer->begin != NULL) {
        Span rest = {skip_ascii(text.at, text.end), text.end};
        int is_apostrophe = rest.at > text.at && rest.at[-1] == ' ' && starts_with(rest, "\xcc\x81");
        write_octets(buffer, (Span){text.at, rest.at - is_apostrophe});
        if (rest.at == rest.end)
            break;
        unsigned char first = (unsigned char)*rest.at;
        size_t size = first < 0xe0 ? 2 : first < 0xf0 ? 3 : 4;
        if (size > get_size(rest))
            return 0;
        if (is_apostrophe)
            write_text(buffer, "'");
        else if (starts_with(rest, "\xd0\xb8\xcc\x86")) {
            write_text(buffer, "\xd0\xb9");
            size = 4;
        } else if (buffer->begin == NULL || !write_letter(buffer, (Span){rest.at, rest.at + size}, fold, table))
            return 0;
        text.at = rest.at + size;
    }
    return buffer->begin != NULL;
}

FUNCTION(call_replace_letters)
{
    PyObject *octets, *fold;
    Span text;
    if (!PyArg_ParseTuple(argument, "OO", &octets, &fold) || !open_bytes(octets, &text))
        return NULL;
    Buffer buffer;
    open_buffer(&buffer, get_size(text));
    PyObject *made = write_letters(&buffer, text, fold) ? make_bytes(&buffer, 0) : NULL;
    release_buffer(&buffer);
    return made != NULL || PyErr_Occurred() ? made : Py_NewRef(Py_None);
}
