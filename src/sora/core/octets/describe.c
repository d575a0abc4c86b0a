/* Everything about a usual message that needs no library of Python; see `read_message` in sora/mime/describe.py. */
#include "octets.h"

#define HEADERS_SIZE 65536 /* octets of all headers of a usual message */
#define USUAL_SIZE 2048    /* octets that most buffers need */

/* What is written about a message before it becomes objects. */
typedef struct {
    PyObject *fold, *unescape;
    Buffer envelope, structure, plain_structure, header_text, body_text, scratch;
    Address from, to, cc; /* the first address of each field */
} Description;

static Span find_field(const Message *message, const char *name)
{
    return find_value(message->fields, message->field_count, name);
}

/* ------------------------------------------------------------ text for search */

/* Folds the text from a position on: ASCII becomes lower case, and `fold` knows everything else. */
static int fold_from(Buffer *text, size_t from, PyObject *fold)
{
    if (text->begin == NULL)
        return 0;
    if (!is_ascii((Span){text->begin + from, text->to}))
        return replace_text(text, from, fold);
    lower_octets(text->begin + from, text->to);
    return 1;
}

/* Writes the text of a field value, folded and with each run of spaces and tabs as one space. */
static int write_searched_value(Span value, PyObject *fold, Buffer *text)
{
    size_t from = get_position(text);
    if (!decode_words(value, text) || !fold_from(text, from, fold))
        return 0;
    char *begin = text->begin + from, *to = begin;
    for (const char *at = begin, *end = text->to; at < end; at++)
        if (!is_blank(*at))
            *to++ = *at;
        else if (to == begin || to[-1] != ' ')
            *to++ = ' ';
    text->to = to;
    return 1;
}

/* Adds the text from a position on to the dictionary of fields, on a line of its own if there are several values. */
static int add_value(PyObject *fields, Span name, const Buffer *text, size_t from)
{
    PyObject *key = make_string(name);
    PyObject *value = key == NULL ? NULL : make_text(text, from);
    PyObject *earlier = value == NULL ? NULL : PyDict_GetItemWithError(fields, key);
    if (earlier != NULL) {
        PyObject *both = PyUnicode_FromFormat("%U\n%U", earlier, value);
        Py_DECREF(value);
        value = both;
    }
    int is_added = value != NULL && PyDict_SetItem(fields, key, value) == 0;
    Py_XDECREF(key);
    Py_XDECREF(value);
    return is_added;
}

/* Adds the names of files to the dictionary of fields. The end of `text` is only borrowed. */
static int add_file_names(PyObject *fields, const Message *message, PyObject *fold, Buffer *text)
{
    size_t from = get_position(text);
    for (const Part *part = message->parts; part < message->parts + message->part_count; part++) {
        Span name = find_value(part->disposition_parameters.list, part->disposition_parameters.count, "filename");
        if (name.at == name.end)
            name = find_value(part->parameters.list, part->parameters.count, "name");
        if (name.at == name.end)
            continue;
        if (!write_searched_value(name, fold, text) || !add_value(fields, make_span("FILES"), text, from))
            return 0;
        text->to = text->begin + from;
    }
    return 1;
}

/* Writes all fields, one a line, and then the headers of the parts. Returns the values by name. */
static PyObject *write_header_text(const Message *message, PyObject *fold, Buffer *text)
{
    PyObject *fields = PyDict_New();
    for (int i = 0; fields != NULL && i < message->field_count; i++) {
        const Field *field = &message->fields[i];
        write_text(text, i == 0 ? "" : "\n");
        write_octets(text, field->name);
        write_text(text, ": ");
        size_t from = get_position(text);
        if (!write_searched_value(field->value, fold, text) || !add_value(fields, field->name, text, from))
            Py_CLEAR(fields);
    }
    Span of_parts = {message->headers.begin + message->header_size, message->headers.to};
    write_text(text, of_parts.at == of_parts.end ? "" : "\n");
    if (fields != NULL && !(write_searched_value(of_parts, fold, text) && add_file_names(fields, message, fold, text)))
        Py_CLEAR(fields);
    return fields;
}

/* ------------------------------------------------------------ envelopes */

/* Writes a value, or NIL. Declines folds and encoded words, which are no part of usual dates and message ids. */
static int write_plain_value(Buffer *envelope, Span value)
{
    write_string(envelope, value);
    return value.at == NULL || (find_octet(value, '\n') == NULL && find_text(value, "=?") == NULL);
}

/* Writes a value without folds. `scratch` is for the value. */
static void write_unfolded_value(Buffer *envelope, Span value, Buffer *scratch)
{
    scratch->to = scratch->begin;
    for (const char *at = value.at; at < value.end; at++)
        if (*at != '\n')
            write_octets(scratch, (Span){at, at + 1});
    write_string(envelope, value.at == NULL ? value : (Span){scratch->begin, scratch->to});
}

/* Writes the addresses of a field. Declines several fields with one name, which the reference joins. */
static int write_people(Buffer *envelope, const Message *message, const char *name, Address *first)
{
    int count = 0;
    for (int i = 0; i < message->field_count; i++)
        count += is_same_word(message->fields[i].name, name);
    write_text(envelope, " ");
    return count <= 1 && write_address_list(envelope, find_field(message, name), first);
}

/* Writes the addresses of Sender or Reply-To, or else those of From, which are between two positions. */
static int write_people_or_author(Buffer *envelope, const Message *message, const char *name, size_t from, size_t end)
{
    Address first;
    Span value = find_field(message, name);
    if (value.at != value.end)
        return write_people(envelope, message, name, &first);
    if (reserve(envelope, end - from) != NULL)
        write_octets(envelope, (Span){envelope->begin + from, envelope->begin + end});
    return 1;
}

static int write_envelope(const Message *message, Description *made)
{
    Address bcc;
    Buffer *envelope = &made->envelope;
    write_text(envelope, "(");
    if (!write_plain_value(envelope, find_field(message, "date")))
        return 0;
    write_text(envelope, " ");
    write_unfolded_value(envelope, find_field(message, "subject"), &made->scratch);
    size_t from = get_position(envelope);
    if (!write_people(envelope, message, "from", &made->from))
        return 0;
    size_t end = get_position(envelope);
    if (!write_people_or_author(envelope, message, "sender", from, end) ||
        !write_people_or_author(envelope, message, "reply-to", from, end) ||
        !write_people(envelope, message, "to", &made->to) || !write_people(envelope, message, "cc", &made->cc) ||
        !write_people(envelope, message, "bcc", &bcc))
        return 0;
    write_text(envelope, " ");
    if (!write_plain_value(envelope, find_field(message, "in-reply-to")))
        return 0;
    write_text(envelope, " ");
    if (!write_plain_value(envelope, find_field(message, "message-id")))
        return 0;
    write_text(envelope, ")");
    return envelope->begin != NULL;
}

/* ------------------------------------------------------------ values */

/* Returns a value with its encoded words decoded; an empty text for a missing value. */
static PyObject *make_decoded(Span value, Buffer *scratch)
{
    scratch->to = scratch->begin;
    return decode_words(value, scratch) ? make_text(scratch, 0) : NULL;
}

/* Returns the folded display name of an address, or the address without one (RFC 5957). */
static PyObject *make_display_key(const Address *address, PyObject *fold, Buffer *scratch)
{
    scratch->to = scratch->begin;
    if (address->name.at == NULL)
        write_octets(scratch, (Span){address->mailbox.at, address->host.end});
    else if (!decode_words(address->name, scratch))
        return NULL;
    return fold_from(scratch, 0, fold) ? make_text(scratch, 0) : NULL;
}

/* Returns the folded local part of an address (RFC 5256 3). */
static PyObject *make_sort_key(const Address *address, PyObject *fold, Buffer *scratch)
{
    Address local = {.mailbox = address->mailbox, .host = address->mailbox};
    return make_display_key(&local, fold, scratch);
}

/* Returns the first message id, or None. */
static PyObject *get_first(PyObject *ids) { return Py_NewRef(PyList_Size(ids) > 0 ? PyList_GetItem(ids, 0) : Py_None); }

/* Adds the message's own id, the first one that it answers, and those that it refers to. */
static int add_message_ids(PyObject *values, const Message *message)
{
    PyObject *own = make_message_ids(find_field(message, "message-id"));
    PyObject *answers = own == NULL ? NULL : make_message_ids(find_field(message, "in-reply-to"));
    PyObject *references = answers == NULL ? NULL : make_message_ids(find_field(message, "references"));
    int is_added = references != NULL && append_new(values, get_first(own)) && append_new(values, get_first(answers)) &&
                   append_new(values, PyList_Size(references) > 0 ? PyList_AsTuple(references)
                                      : PyList_Size(answers) > 0  ? PyTuple_Pack(1, PyList_GetItem(answers, 0))
                                                                  : PyTuple_New(0));
    Py_XDECREF(own);
    Py_XDECREF(answers);
    Py_XDECREF(references);
    return is_added;
}

/* ------------------------------------------------------------ messages */

/* Adds the values that the reference returns, in its order. */
static int add_values(PyObject *values, const Message *message, Description *made)
{
    Buffer *scratch = &made->scratch;
    PyObject *fold = made->fold;
    Span date = find_field(message, "date");
    write_body_structures(message, &made->structure, &made->plain_structure);
    return write_envelope(message, made) &&
           append_new(values, PyBytes_FromStringAndSize(date.at, (Py_ssize_t)get_size(date))) &&
           append_new(values, make_bytes(&made->envelope, 0)) && append_new(values, make_bytes(&made->structure, 0)) &&
           append_new(values, make_bytes(&made->plain_structure, 0)) &&
           append_new(values, PyBytes_FromStringAndSize(message->raw.at, message->parts->body - message->raw.at)) &&
           append_new(values, make_decoded(find_field(message, "subject"), scratch)) &&
           append_new(values, make_sort_key(&made->from, fold, scratch)) &&
           append_new(values, make_sort_key(&made->to, fold, scratch)) &&
           append_new(values, make_sort_key(&made->cc, fold, scratch)) &&
           append_new(values, make_display_key(&made->from, fold, scratch)) &&
           append_new(values, make_display_key(&made->to, fold, scratch)) && add_message_ids(values, message) &&
           append_new(values, write_header_text(message, fold, &made->header_text)) &&
           append_new(values, make_text(&made->header_text, 0)) &&
           append_new(values, extract_texts(message, made->unescape, &made->body_text)) &&
           fold_from(&made->body_text, 0, fold) && append_new(values, make_text(&made->body_text, 0)) &&
           append_new(values, Py_NewRef(Py_True));
}

FUNCTION(call_read_message)
{
    Message message;
    Description made;
    Py_ssize_t size;
    if (!PyArg_ParseTuple(argument, "y#OO", &message.raw.at, &size, &made.fold, &made.unescape))
        return NULL;
    message.raw.end = message.raw.at + size;
    Buffer *buffers[] = {&message.headers,  &made.envelope,  &made.structure, &made.plain_structure,
                         &made.header_text, &made.body_text, &made.scratch};
    const int count = sizeof buffers / sizeof *buffers;
    for (int i = 0; i < count; i++)
        open_buffer(buffers[i], i > 0 ? USUAL_SIZE : size < HEADERS_SIZE ? (size_t)size : HEADERS_SIZE);
    PyObject *values = PyList_New(0);
    int is_read = values != NULL && parse_usual_message(&message) && add_values(values, &message, &made);
    PyObject *found = is_read ? PyList_AsTuple(values) : PyErr_Occurred() ? NULL : Py_NewRef(Py_None);
    Py_XDECREF(values);
    for (int i = 0; i < count; i++)
        release_buffer(buffers[i]);
    return found;
}
