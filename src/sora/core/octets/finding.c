/* Finds a text in stored texts; see sora/core/text.py. The C library is about twice as fast as `bytes.find`. */
#include "octets.h"

FUNCTION(call_find_octets)
{
    PyObject *octets, *sought;
    Py_ssize_t start, end;
    Span text, needle;
    if (!PyArg_ParseTuple(argument, "OOnn", &octets, &sought, &start, &end) || !open_bytes(octets, &text) ||
        !open_bytes(sought, &needle))
        return NULL;
    if (start < 0 || end < start || (size_t)end > get_size(text))
        return PyErr_Format(PyExc_ValueError, "the range from %zd to %zd is not within the text", start, end);
    const char *found = memmem(text.at + start, (size_t)(end - start), needle.at, get_size(needle));
    return PyLong_FromSsize_t(found == NULL ? -1 : found - text.at);
}
