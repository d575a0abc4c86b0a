"""Runs a command for the tests of the manual, and types the answers to its questions."""

import fcntl
import os
import pty
import re
import select
import signal
import struct
import subprocess
import tempfile
import termios
import time
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Final

_TERMINAL_SIZE: Final = struct.pack("4H", 50, 120, 0, 0)


def run_with_answers(
    command: Sequence[str],
    answers: Sequence[str] | None,
    *,
    seconds: float,
    folder: Path | None = None,
    variables: Mapping[str, str] | None = None,
) -> "subprocess.CompletedProcess[str]":
    """Run a command, and return what a person would see of its output.

    It gets a terminal unless `answers` is None, and is killed after `seconds`.
    """
    untyped = list(answers or ())
    keyboard, terminal = pty.openpty()
    fcntl.ioctl(terminal, termios.TIOCSWINSZ, _TERMINAL_SIZE)
    with tempfile.TemporaryFile() as output, open(keyboard, "r+b", 0) as user, open(terminal, "rb"):
        # In a session of its own, it cannot ask for passwords at the terminal of the person who runs the test.
        process = subprocess.Popen(
            command,
            stdin=subprocess.DEVNULL if answers is None else terminal,
            stdout=output if answers is None else terminal,
            stderr=subprocess.STDOUT,
            cwd=folder,
            env=variables,
            start_new_session=True,
        )
        end, shown = time.monotonic() + seconds, b""
        while (readable := select.select([user], [], [], 0.05)[0]) or process.poll() is None:
            if time.monotonic() > end and process.poll() is None:
                os.killpg(process.pid, signal.SIGKILL)
            if readable:
                shown += user.read(4096)
                # A question for a password discards what was typed before it.
                if untyped and shown.endswith((b": ", b"':")):
                    user.write(f"{untyped.pop(0)}\n".encode())
                elif re.search(rb"(?:\]|[Pp]assword): \Z", shown):
                    # Ctrl-D ends a question that was not expected.
                    user.write(b"\x04")
        output.seek(0)
        return subprocess.CompletedProcess(
            command, process.returncode, clean_output((shown + output.read()).decode(errors="replace"))
        )


def clean_output(printed: str) -> str:
    """Return what a terminal shows of an output, without colours and overwritten lines."""
    plain = re.sub(r"\x1b\[[0-9;?]*[A-Za-z]", "", printed).replace("\r\n", "\n")
    return "\n".join(line.rpartition("\r")[2].rstrip() for line in plain.split("\n")).strip("\n") + "\n"
