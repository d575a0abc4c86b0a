/* White space and tags in text and markup; see sora/mime/text.py. All text is UTF-8.
 *
 * Functions with a parameter `to` write no more octets than they read.
 */
#include "octets.h"

#define CHARSET_WITHIN 4096 /* text._CHARSET_WITHIN */

/* ------------------------------------------------------------ white space */

/* Returns the length of the white space character that begins at `at`; 0 if there is none. */
int measure_space(const char *at, const char *end)
{
    const unsigned char *c = (const unsigned char *)at;
    if (c[0] < 0x80)
        return is_space(*at) || (c[0] >= 0x1c && c[0] <= 0x1f);
    if (c[0] == 0xc2)
        return end - at >= 2 && (c[1] == 0x85 || c[1] == 0xa0) ? 2 : 0;
    if (c[0] < 0xe1 || c[0] > 0xe3 || end - at < 3)
        return 0;
    if ((c[0] == 0xe1 && c[1] == 0x9a && c[2] == 0x80) || (c[0] == 0xe3 && c[1] == 0x80 && c[2] == 0x80))
        return 3; /* U+1680, U+3000 */
    if (c[0] == 0xe2 && c[1] == 0x80)
        return c[2] <= 0x8a || c[2] == 0xa8 || c[2] == 0xa9 || c[2] == 0xaf ? 3 : 0; /* U+2000 to U+202F */
    return c[0] == 0xe2 && c[1] == 0x81 && c[2] == 0x9f ? 3 : 0;                     /* U+205F */
}

static const char *skip_white_space(const char *at, const char *end)
{
    for (int space; at < end && (space = measure_space(at, end)) > 0;)
        at += space;
    return at;
}

/* Returns where the white space before `at` begins, at `begin` or later. */
static const char *skip_white_space_back(const char *begin, const char *at)
{
    for (;;) {
        int size = 1;
        while (size <= 3 && (at - begin < size || measure_space(at - size, at) != size))
            size++;
        if (size > 3)
            return at;
        at -= size;
    }
}

/* Copies a text with each run of white space as one space, and none at its ends. Returns the end. */
char *copy_words(Span text, char *to)
{
    const char *at = text.at, *end = text.end;
    const char *begin = to;
    while (at < end) {
        while (at < end && (signed char)*at > ' ')
            *to++ = *at++;
        int space = at == end ? 0 : measure_space(at, end);
        if (space > 0 && to > begin && to[-1] != ' ')
            *to++ = ' ';
        else if (space == 0 && at < end)
            *to++ = *at++;
        at += space;
    }
    return to > begin && to[-1] == ' ' ? to - 1 : to;
}

/* ------------------------------------------------------------ tags */

/* Returns the octet after the name of an inline tag, which begins at `at`; NULL for other tags. */
static const char *skip_inline_name(const char *at, const char *end)
{
    /* Inline tags, which do not separate words (text._INLINE), by the length of their names. */
    static const char *const INLINE[] = {
        "",
        "abiqsuABIQSU",
        "emttEM",
        "subsupbiginsdelwbrSUBSUP",
        "spanfontcodemarkabbrciteSPANFONT",
        "smalllabelSMALL",
        "strongSTRONG",
    };
    at += at < end && *at == '/';
    const char *stop = at;
    while (stop < end && is_letter(*stop))
        stop++;
    size_t size = (size_t)(stop - at);
    if (size == 0 || size > 6 || stop == end || (*stop != '>' && !measure_space(stop, end)))
        return NULL;
    for (const char *name = INLINE[size]; *name != '\0'; name += size)
        if (memcmp(name, at, size) == 0)
            return stop;
    return NULL;
}

static int begins_tag(const char *at, const char *end)
{
    return at < end && (is_letter(*at) || *at == '/' || *at == '!' || *at == '?');
}

/* Returns the next angle bracket, or the end. */
static const char *find_bracket(const char *at, const char *end)
{
    while (at < end && *at != '<' && *at != '>')
        at++;
    return at;
}

/* Copies markup without inline tags, or with a space for each other tag. Returns the end. */
static char *copy_without_tags(Span markup, char *to, int removes_inline)
{
    const char *at = markup.at, *end = markup.end;
    while (at < end) {
        const char *tag = find_octet((Span){at, end}, '<');
        size_t before = (size_t)((tag == NULL ? end : tag) - at);
        memmove(to, at, before);
        at += before;
        to += before;
        if (at < end) {
            const char *name = removes_inline ? skip_inline_name(at + 1, end) : begins_tag(at + 1, end) ? at + 2 : NULL;
            const char *stop = name == NULL ? end : find_bracket(name, end);
            if (stop < end && *stop == '>') {
                if (!removes_inline)
                    *to++ = ' ';
                at = stop + 1;
                continue;
            }
            *to++ = *at++;
        }
    }
    return to;
}

static char *copy_without_simple_tags(Span markup, char *to)
{
    char *stop = copy_without_tags(markup, to, 1);
    return copy_without_tags((Span){to, stop}, to, 0);
}

/* Returns where a tag ends whose quoted values may contain angle brackets: at its `>`, at the next `<`, or at the end. */
static const char *find_quoting_tag_end(const char *at, const char *end)
{
    while (at < end && *at != '<' && *at != '>') {
        if (*at++ != '=')
            continue;
        at = skip_white_space(at, end);
        const char *quote = at < end && (*at == '"' || *at == '\'') ? find_octet((Span){at + 1, end}, *at) : NULL;
        if (quote != NULL)
            at = quote + 1;
    }
    return at;
}

static char *copy_without_quoting_tags(Span markup, char *to)
{
    const char *at = markup.at, *end = markup.end;
    while (at < end) {
        const char *name = *at == '<' ? skip_inline_name(at + 1, end) : NULL;
        int is_inline = name != NULL;
        if (!is_inline && (*at != '<' || !begins_tag(at + 1, end))) {
            *to++ = *at++;
            continue;
        }
        const char *stop = find_quoting_tag_end(is_inline ? name : at + 2, end);
        if (stop < end && *stop == '>') {
            if (!is_inline)
                *to++ = ' ';
            at = stop + 1;
        }
        else {
            to = copy_without_simple_tags((Span){at, stop}, to);
            at = stop;
        }
    }
    return to;
}

/* Copies markup without tags into other memory. Returns the end. */
char *copy_visible_text(Span markup, char *to)
{
    char *end = copy_without_simple_tags(markup, to);
    /* A ">" is nearly always the end of a tag with angle brackets in its values. */
    return find_octet((Span){to, end}, '>') == NULL ? end : copy_without_quoting_tags(markup, to);
}

/* ------------------------------------------------------------ scripts, styles and comments */

/* Tells whether the name of a tag begins at `at`, in any case. */
static int has_name(const char *at, const char *end, Span name)
{
    return end - at >= name.end - name.at && is_same((Span){at, at + get_size(name)}, name);
}

/* Returns where a script or style ends whose tag begins at `at`; NULL if none begins there. */
static const char *skip_hidden_element(const char *at, const char *end, Span name)
{
    at++;
    if (!has_name(at, end, name))
        return NULL;
    at += get_size(name);
    if (at < end && (is_letter(*at) || (*at >= '0' && *at <= '9') || *at == '-'))
        return NULL;
    while ((at = find_octet((Span){at, end}, '<')) != NULL) {
        at++;
        if (at < end && *at == '/' && has_name(at + 1, end, name)) {
            at = find_bracket(at, end);
            return at < end && *at == '>' ? at + 1 : at;
        }
    }
    return end;
}

/* Returns where the hidden text ends that begins with the bracket at `at`; NULL if none begins there. */
static const char *skip_hidden(const char *at, const char *end)
{
    if (starts_with((Span){at, end}, "<!--")) {
        const char *stop = find_text((Span){at + 4, end}, "-->");
        return stop == NULL ? end : stop + 3;
    }
    const char *stop = skip_hidden_element(at, end, make_span("script"));
    return stop != NULL ? stop : skip_hidden_element(at, end, make_span("style"));
}

static char *move_octets(const char *at, const char *end, char *to)
{
    memmove(to, at, (size_t)(end - at));
    return to + (end - at);
}

char *copy_without_hidden(Span markup, char *to)
{
    const char *at = markup.at, *kept = markup.at;
    while ((at = find_octet((Span){at, markup.end}, '<')) != NULL) {
        const char *stop = skip_hidden(at, markup.end);
        if (stop == NULL) {
            at++;
            continue;
        }
        to = move_octets(kept, at, to);
        *to++ = ' ';
        kept = at = stop;
    }
    return move_octets(kept, markup.end, to);
}

Span find_title(Span markup)
{
    for (const char *at = markup.at; (at = find_octet((Span){at, markup.end}, '<')) != NULL;) {
        if (!has_name(++at, markup.end, make_span("title")))
            continue;
        const char *stop = at + strlen("title");
        if (stop < markup.end && *stop == ' ')
            stop = find_bracket(stop, markup.end);
        if (stop == markup.end || *stop != '>')
            continue;
        const char *end = find_octet((Span){stop + 1, markup.end}, '<');
        if (end != NULL && end + 1 < markup.end && end[1] == '/' && has_name(end + 2, markup.end, make_span("title")))
            return (Span){stop + 1, end};
    }
    return (Span){NULL, NULL};
}

/* ------------------------------------------------------------ values of attributes */

/* Returns the value that begins after the equals sign of an attribute; it has no `at` if there is none. */
static Span read_attribute_value(const char *at, const char *end, char quote)
{
    at = skip_white_space(at, end);
    if (quote != '\0') {
        const char *stop = at < end && *at == quote ? find_octet((Span){at + 1, end}, quote) : NULL;
        return stop == NULL || stop == at + 1 ? (Span){NULL, NULL} : (Span){at + 1, stop};
    }
    if (at < end && (*at == '"' || *at == '\''))
        at = skip_white_space(at + 1, end);
    Span value = {at, at};
    while (value.end < end && *value.end != '"' && *value.end != '\'' && *value.end != '>' &&
           measure_space(value.end, end) == 0)
        value.end++;
    return value.at == value.end ? (Span){NULL, NULL} : value;
}

/* Tells whether the equals sign at `at` follows a name that begins at `begin` or later. */
static int follows_name(const char *begin, const char *at, const char *name)
{
    const char *stop = skip_white_space_back(begin, at);
    return stop - begin >= (Py_ssize_t)strlen(name) && is_same_word((Span){stop - strlen(name), stop}, name);
}

int collect_values(Span markup, const char *name, char quote, PyObject *found)
{
    const char *begin = markup.at; /* where the previous value ended */
    for (const char *at = begin; (at = find_octet((Span){at, markup.end}, '=')) != NULL; at++) {
        if (!follows_name(begin, at, name))
            continue;
        Span value = read_attribute_value(at + 1, markup.end, quote);
        if (value.at == NULL)
            continue;
        begin = value.end + (quote != '\0');
        PyObject *text = make_string(value);
        PyObject *lowered = text == NULL ? NULL : PyObject_CallMethod(text, "lower", NULL);
        int failed = lowered == NULL || PyDict_SetItem(found, lowered, Py_None) < 0;
        Py_XDECREF(text);
        Py_XDECREF(lowered);
        if (failed)
            return 0;
    }
    return 1;
}

Charset find_page_charset(Span page)
{
    Charset found = LATIN;
    int count = 0;
    if (get_size(page) > CHARSET_WITHIN)
        page.end = page.at + CHARSET_WITHIN;
    for (const char *at = page.at; (at = find_octet((Span){at, page.end}, '=')) != NULL; at++) {
        if (!follows_name(page.at, at, "charset"))
            continue;
        Charset charset = find_charset(read_attribute_value(at + 1, page.end, '\0'));
        if (charset == UNKNOWN_CHARSET || (count++ > 0 && charset != found))
            return UNKNOWN_CHARSET;
        found = charset;
    }
    return found;
}

/* ------------------------------------------------------------ functions of their own */

/* Returns what `copy` makes of a text. */
static PyObject *change_text(PyObject *text, char *copy(Span text, char *to))
{
    Span octets;
    PyObject *made = NULL, *owner = open_text(text, &octets);
    if (owner == NULL)
        return NULL;
    char *to = PyMem_Malloc(get_size(octets) + 1);
    if (to == NULL)
        PyErr_NoMemory();
    else
        made = PyUnicode_DecodeUTF8(to, copy(octets, to) - to, "surrogatepass");
    PyMem_Free(to);
    Py_DECREF(owner);
    return made;
}

FUNCTION(call_join_words) { return change_text(argument, copy_words); }

FUNCTION(call_remove_tags) { return change_text(argument, copy_visible_text); }
