"""Takes from a process all system calls except those for computing and for the descriptors that it has."""

import ctypes
import errno
from typing import Final

_ALLOW: Final = 0x7FFF_0000
_FAIL: Final = 0x0005_0000 | errno.EPERM
_ALLOWED_CALLS: Final = (
    *("read", "write", "lseek", "close", "exit", "exit_group", "futex", "getrandom", "sched_yield"),
    *("brk", "mmap", "mmap2", "mremap", "munmap", "mprotect", "madvise"),
    *("clock_gettime", "gettimeofday", "time", "getpid", "gettid", "rt_sigreturn"),
    # For threads: office-oxide reads in one with a large stack.
    *("rseq", "set_robust_list", "rt_sigprocmask", "sched_getaffinity"),
)
_UNKNOWN: Final = 0x0005_0000 | errno.ENOSYS
_CLONE_THREAD: Final = 0x0001_0000
_MASKED_EQUAL: Final = 7
_ALL_THREADS: Final = 4
"""`SCMP_FLTATR_CTL_TSYNC`: a library may have started threads while it was loaded."""


class _ArgumentTest(ctypes.Structure):
    """`struct scmp_arg_cmp`."""

    _fields_ = (("index", ctypes.c_uint), ("test", ctypes.c_int), ("mask", ctypes.c_uint64), ("value", ctypes.c_uint64))


def confine_process() -> None:
    """From now on this process cannot open files or sockets, start programs, or reach other processes.

    Raises `OSError` if the system lacks seccomp or libseccomp.
    """
    seccomp = ctypes.CDLL("libseccomp.so.2")
    seccomp.seccomp_init.restype = ctypes.c_void_p
    rules = ctypes.c_void_p(seccomp.seccomp_init(ctypes.c_uint32(_FAIL)))

    def add_rule(action: int, name: str, *tests: _ArgumentTest) -> None:
        # Not every architecture has every call. A call without a rule fails.
        number, array = seccomp.seccomp_syscall_resolve_name(name.encode()), (_ArgumentTest * len(tests))(*tests)
        seccomp.seccomp_rule_add_array(rules, ctypes.c_uint32(action), number, len(tests), array)

    for name in _ALLOWED_CALLS:
        add_rule(_ALLOW, name)
    add_rule(_ALLOW, "clone", _ArgumentTest(0, _MASKED_EQUAL, _CLONE_THREAD, _CLONE_THREAD))
    # A filter cannot read the flags of clone3. The C library uses clone if it is unknown.
    add_rule(_UNKNOWN, "clone3")
    if (result := seccomp.seccomp_attr_set(rules, _ALL_THREADS, 1) or seccomp.seccomp_load(rules)) != 0:
        raise OSError(-result, "the kernel refuses a seccomp filter")
