/* What the files of the compiled module share: pieces of the input, buffers for the output, kinds of characters.
 *
 * Each file has the functions of the module in sora/mime with the same name, which is their reference. Rules for all:
 *
 * - They return exactly what the reference returns, or decline input that is not in a usual form.
 * - They use no recursion, keep no state, and take time and memory in proportion to the input.
 * - All input is a pointer and an end. Nothing is read without comparing both.
 * - A function that returns false or NULL declines the input, or has set an exception.
 */
#ifndef SORA_OCTETS_H
#define SORA_OCTETS_H

#define Py_LIMITED_API 0x030B0000
#define PY_SSIZE_T_CLEAN
#include <Python.h>
#include <string.h>

/* A piece of the input or of a copy; `at` is NULL for a value that is missing. */
typedef struct {
    const char *at, *end;
} Span;

/* A header field or a parameter. */
typedef struct {
    Span name, value;
} Field;

/* Octets that are written one after the other. After a failed allocation `begin` is NULL and an exception is set. */
typedef struct {
    char *begin, *to, *limit;
} Buffer;

/* ------------------------------------------------------------ buffers (octets.c) */

/* Allocates a buffer, which must be released. It grows when necessary. */
void open_buffer(Buffer *buffer, size_t size);
void release_buffer(Buffer *buffer);

/* Makes room for so many further octets. Returns `buffer->to`; NULL without memory. */
char *grow_buffer(Buffer *buffer, size_t size);

/* Returns `buffer->to` with room for so many octets; NULL without memory. Pointers into the buffer become invalid. */
static inline char *reserve(Buffer *buffer, size_t size)
{
    return size <= (size_t)(buffer->limit - buffer->to) ? buffer->to : grow_buffer(buffer, size);
}

/* Return the octets from a position on as an object. */
PyObject *make_bytes(const Buffer *buffer, size_t from);
PyObject *make_text(const Buffer *buffer, size_t from);

/* Writes the UTF-8 octets of a text. */
int write_object(Buffer *buffer, PyObject *text);

/* Replaces the text from a position on by what a Python function returns for it. */
int replace_text(Buffer *buffer, size_t from, PyObject *function);

/* Returns a position that stays valid when the buffer grows. */
static inline size_t get_position(const Buffer *buffer) { return (size_t)(buffer->to - buffer->begin); }

/* ------------------------------------------------------------ characters */

static inline int is_blank(char c) { return c == ' ' || c == '\t'; }

static inline int is_space(char c) { return c == ' ' || (c >= '\t' && c <= '\r'); }

static inline int is_letter(char c) { return (c >= 'a' && c <= 'z') || (c >= 'A' && c <= 'Z'); }

static inline char lower(char c) { return (char)(c + 32 * ((unsigned char)(c - 'A') < 26)); }

/* ------------------------------------------------------------ pieces (octets.c) */

static inline size_t get_size(Span span) { return (size_t)(span.end - span.at); }

static inline Span make_span(const char *text) { return (Span){text, text + strlen(text)}; }

static inline int starts_with(Span span, const char *text)
{
    return get_size(span) >= strlen(text) && memcmp(span.at, text, strlen(text)) == 0;
}

/* Return where an octet or a text first occurs; NULL if it does not. */
static inline const char *find_octet(Span span, char c) { return memchr(span.at, c, get_size(span)); }
const char *find_text(Span span, const char *text);

const char *skip_spaces(const char *at, const char *end);
Span strip(Span span);
int is_ascii(Span span);
void lower_octets(char *at, const char *end);
Py_ssize_t count_octet(Span span, char c);

/* Tells whether two pieces are the same except for the case of ASCII letters. */
int is_same(Span one, Span other);

static inline int is_same_word(Span span, const char *text) { return is_same(span, make_span(text)); }

static inline void write_octets(Buffer *buffer, Span octets)
{
    char *to = reserve(buffer, get_size(octets));
    if (to != NULL && octets.at < octets.end) {
        memcpy(to, octets.at, get_size(octets));
        buffer->to += get_size(octets);
    }
}

static inline void write_text(Buffer *buffer, const char *text) { write_octets(buffer, make_span(text)); }

/* Returns the UTF-8 octets of a text, and a new reference to the object that keeps them. */
PyObject *open_text(PyObject *text, Span *octets);
int open_bytes(PyObject *bytes, Span *octets);

static inline PyObject *make_string(Span text)
{
    return PyUnicode_FromStringAndSize(text.at, (Py_ssize_t)get_size(text));
}

/* Adds an object to a list and gives up the reference to it; returns false for a NULL. */
int append_new(PyObject *list, PyObject *made);

/* ------------------------------------------------------------ header fields (headers.c) */

/* Copies a header block with LF as line ends, and joins lines that an MTA has broken. Returns the end of the copy. */
char *copy_lines(Span block, char *to);

/* Reads the field or other line that begins at `at`, and writes its name in lower case. Returns where it ends. */
char *read_field(char *at, char *end, Field *field);

/* ------------------------------------------------------------ charsets and encodings (decode.c) */

typedef enum {
    UNKNOWN_CHARSET,
    UTF8,
    LATIN, /* Windows-1252, which also stands for ASCII, Latin-1 and text without a charset */
} Charset;

Charset find_charset(Span label);

/* Changes the text from a position on to UTF-8. Declines text that may have another charset. */
int decode_charset(Buffer *text, size_t from, Charset charset);

/* Decode into `to`, which needs room for as many octets as the input has. Return the end; NULL for invalid octets. */
char *decode_base64(Span data, char *to);
char *decode_quoted_printable(Span data, char *to);

/* Writes an ASCII field value as UTF-8, with its encoded words decoded and without folds. */
int decode_words(Span value, Buffer *text);

/* ------------------------------------------------------------ addresses (addresses.c) */

/* A missing name has no `at`. */
typedef struct {
    Span name, mailbox, host;
} Address;

/* Reads one address in a usual form. Returns where the next comma or the end is; NULL for any other form. */
const char *read_usual_address(Span list, int needs_brackets, Address *address);

/* ------------------------------------------------------------ message ids (references.c) */

/* Returns a list of the message ids of a field. Declines ids with quotes, white space or encoded words. */
PyObject *make_message_ids(Span value);

/* ------------------------------------------------------------ parts (parse.c) */

#define ADDRESSES_MAX 1000 /* limits.ADDRESSES_MAX */
#define FIELDS_MAX 300
#define PARTS_MAX 30
#define PARAMETERS_MAX 8

typedef struct {
    int count;
    Field list[PARAMETERS_MAX];
} Parameters;

typedef struct {
    int parent; /* the index of the multipart around this part; -1 for the message */
    int is_multipart, is_text, children;
    const char *body, *end;
    Py_ssize_t lines; /* of a text */
    Span type, subtype, encoding, disposition, id, description, md5, language, location, boundary;
    Parameters parameters, disposition_parameters;
} Part;

typedef struct {
    Span raw;
    Buffer headers;     /* copies of the header blocks, with LF as line ends */
    size_t header_size; /* octets of the message's own header among them */
    int field_count, part_count;
    Field fields[FIELDS_MAX];
    Part parts[PARTS_MAX];
} Message;

/* Finds the fields and parts of a message in the usual form. `headers` needs room for all headers. */
int parse_usual_message(Message *message);

/* Returns the first field or parameter with a name in lower case, which has no `at` if there is none. */
Span find_value(const Field *fields, int count, const char *name);

/* ------------------------------------------------------------ IMAP strings (structure.c) */

/* Writes an IMAP string, or NIL for a missing value. */
void write_string(Buffer *buffer, Span value);

void write_body_structures(const Message *message, Buffer *full, Buffer *plain);

/* Writes an address list, or NIL without addresses; `first` is the first address. */
int write_address_list(Buffer *buffer, Span value, Address *first);

/* ------------------------------------------------------------ white space and tags in UTF-8 (markup.c) */

/* Returns the length of the white space character that begins at `at`; 0 if there is none. */
int measure_space(const char *at, const char *end);

/* The following copy a text and return the end of the copy, which is no longer than the text. Except for the last one,
 * they may write to where they read. */

/* Writes each run of white space as one space, and none at the ends. */
char *copy_words(Span text, char *to);

/* Writes a space for each script, style and comment. */
char *copy_without_hidden(Span markup, char *to);

/* Returns the text of the first title, which has no `at` if there is none. */
Span find_title(Span markup);

/* Writes a space for each tag, and nothing for inline tags. */
char *copy_visible_text(Span markup, char *to);

/* Adds the values of an attribute to the keys of a dictionary, in lower case. With a `quote` only values in it count. */
int collect_values(Span markup, const char *name, char quote, PyObject *found);

/* Returns the charset that a page declares itself. */
Charset find_page_charset(Span page);

/* ------------------------------------------------------------ text (text.c) */

/* Writes the text of all text parts as UTF-8, and returns the preview. `unescape` resolves character references. */
PyObject *extract_texts(const Message *message, PyObject *unescape, Buffer *text);

/* ------------------------------------------------------------ functions for Python */

#define FUNCTION(name) PyObject *name(PyObject *module, PyObject *argument)
FUNCTION(call_count_costly_marks);
FUNCTION(call_remove_stuffed_dots);
FUNCTION(call_split_lines);
FUNCTION(call_parse_usual_addresses);
FUNCTION(call_write_strings);
FUNCTION(call_join_words);
FUNCTION(call_remove_tags);
FUNCTION(call_extract_base_subject);
FUNCTION(call_read_message);
FUNCTION(call_split_date);
FUNCTION(call_find_parents);
FUNCTION(call_build_segment);
FUNCTION(call_replace_letters);
FUNCTION(call_find_octets);

#endif
