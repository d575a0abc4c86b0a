/* The module `sora.core._octets`: compiled versions of the Python functions that read the most octets of mail. */
#include "octets.h"

static PyMethodDef functions[] = {
    {"build_segment", call_build_segment, METH_VARARGS, NULL},
    {"count_costly_marks", call_count_costly_marks, METH_O, NULL},
    {"extract_base_subject", call_extract_base_subject, METH_O, NULL},
    {"find_octets", call_find_octets, METH_VARARGS, NULL},
    {"find_parents", call_find_parents, METH_O, NULL},
    {"join_words", call_join_words, METH_O, NULL},
    {"parse_usual_addresses", call_parse_usual_addresses, METH_VARARGS, NULL},
    {"read_message", call_read_message, METH_VARARGS, NULL},
    {"remove_stuffed_dots", call_remove_stuffed_dots, METH_O, NULL},
    {"remove_tags", call_remove_tags, METH_O, NULL},
    {"replace_letters", call_replace_letters, METH_VARARGS, NULL},
    {"split_date", call_split_date, METH_O, NULL},
    {"split_lines", call_split_lines, METH_VARARGS, NULL},
    {"write_strings", call_write_strings, METH_VARARGS, NULL},
    {NULL, NULL, 0, NULL},
};

static PyModuleDef_Slot slots[] = {{0, NULL}};

static PyModuleDef definition = {
    PyModuleDef_HEAD_INIT,
    "_octets",
    "Compiled versions of functions in sora.mime.",
    0,
    functions,
    slots,
    NULL,
    NULL,
    NULL,
};

PyMODINIT_FUNC PyInit__octets(void) { return PyModuleDef_Init(&definition); }
