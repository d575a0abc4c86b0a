/* Functions that read whole messages before they are parsed. */
#include "octets.h"

/* See sora/mail/reading/part_reader.py. */
FUNCTION(call_count_costly_marks)
{
    Span data;
    Py_ssize_t count = 0;
    if (!open_bytes(argument, &data))
        return NULL;
    for (const char *at = data.at; data.end - at > 1; at++)
        count += at[0] == '=' && at[1] == '?';
    for (; (data.at = find_octet(data, '\n')) != NULL; data.at++)
        count += starts_with(data, "\n--");
    return PyLong_FromSsize_t(count);
}

/* See sora/lmtp/framer.py. */
FUNCTION(call_remove_stuffed_dots)
{
    Span data;
    if (!open_bytes(argument, &data))
        return NULL;
    Buffer kept;
    open_buffer(&kept, get_size(data));
    for (const char *line = data.at; (line = find_octet((Span){line, data.end}, '\n')) != NULL; line++)
        if (line > data.at && line[-1] == '\r' && starts_with((Span){line, data.end}, "\n.")) {
            write_octets(&kept, (Span){data.at, line + 1});
            data.at = line + 2;
        }
    write_octets(&kept, data);
    PyObject *made = make_bytes(&kept, 0);
    release_buffer(&kept);
    return made;
}
