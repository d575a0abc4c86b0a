"""Starts a server, runs programs in other languages against it, and compares what they print with `expected.py`."""

import argparse
import difflib
import imaplib
import subprocess
import sys
import urllib.request
from collections.abc import Iterator
from functools import partial
from typing import Final

from tests.libraries import building, expected
from tests.libraries.later_release import serve_with_new_fields
from tests.openapi.__main__ import HOST, KEY, SERVERS
from tests.support.lab import Lab
from tests.support.programs import TIMEOUT, ProgramFailed, free_ports, run

READERS: Final = {
    "node-imap": partial(building.build_node_program, "node-imap"),
    "imapflow": partial(building.build_node_program, "imapflow"),
    "go-imap-1": partial(building.build_go_program, "imap1"),
    "go-imap-2": partial(building.build_go_program, "imap2"),
    "jakarta-mail": building.build_java_reader,
    "net-imap": building.build_ruby_reader,
}
REV2_READERS: Final = frozenset({"imapflow"})
CLIENTS: Final = {
    "python": building.build_python_client,
    "typescript": building.build_typescript_client,
    "go": building.build_go_client,
    "java": building.build_java_client,
}


def check_reader(name: str, lab: Lab) -> None:
    """Let a library read the messages in a new account."""
    command, account = READERS[name](), lab.account()
    with imaplib.IMAP4(HOST, lab.imap, TIMEOUT) as imap:
        imap.login(account.address, account.password)
        for message in expected.MESSAGES:
            imap.append("INBOX", "", "", message)
        lines = run(*command, str(lab.imap), account.address, account.password).stdout.splitlines()
        compare_lines([*lines, *list_flags(imap)], expected.list_reader_lines(enables_rev2=name in REV2_READERS))


def list_flags(imap: imaplib.IMAP4) -> Iterator[str]:
    """Yield the mailbox and the flags of each message."""
    for mailbox in ("INBOX", "Archive"):
        imap.select(mailbox)
        for answer in filter(None, imap.uid("FETCH", "1:*", "FLAGS")[1]):
            flags = sorted(flag.decode() for flag in imaplib.ParseFlags(answer) if flag != b"\\Recent")
            yield " ".join([mailbox, *flags])


def check_client(name: str, admin_port: int, user_port: int) -> None:
    """Generate a language's clients from the server's documents, and let them set up an account."""
    for api, base in (("admin", f"{admin_port}/api/v1"), ("user", f"{user_port}/user/v1")):
        request = urllib.request.Request(f"http://{HOST}:{base}/openapi.json", None, {"Authorization": f"Bearer {KEY}"})
        with urllib.request.urlopen(request, timeout=TIMEOUT) as answer:  # noqa: S310  http only
            (building.FOLDER / f"{api}.json").write_bytes(answer.read())
    command = CLIENTS[name]()
    with serve_with_new_fields(admin_port) as admin, serve_with_new_fields(user_port) as user:
        done = run(*command, f"{admin}/api/v1", f"{user}/user/v1", KEY, f"{name}@example.org", "a-password-for-tests")
    compare_lines(done.stdout.splitlines(), expected.CLIENT_LINES)


def compare_lines(lines: list[str], right_lines: list[str]) -> None:
    if lines != right_lines:
        raise ProgramFailed("\n".join(difflib.unified_diff(right_lines, lines, "expected", "printed", lineterm="")))


def main() -> int:
    """Run the named programs or all, and return 1 if one has failed."""
    known_names = [*READERS, *CLIENTS]
    parser = argparse.ArgumentParser(prog="python -m tests.libraries", description=__doc__)
    parser.add_argument("names", nargs="*", default=known_names, help=" ".join(known_names))
    names = parser.parse_args().names
    if not set(names).issubset(known_names):
        parser.error(f"the programs are {', '.join(known_names)}")
    building.copy_programs()
    admin_port, user_port = free_ports(2)
    failures = 0
    with Lab(SERVERS.format(host=HOST, admin=admin_port, user=user_port, key=KEY)) as lab:
        lab.admin("--config", str(lab.config), "accounts", "create", "--email", "bob@example.org", "--no-password")
        for name in names:
            try:
                if name in READERS:
                    check_reader(name, lab)
                else:
                    check_client(name, admin_port, user_port)
            except (ProgramFailed, FileNotFoundError, subprocess.SubprocessError) as error:
                failures += 1
                print(f"{name}: FAILED\n{error}\n", flush=True)
            else:
                print(f"{name}: passed", flush=True)
    print(f"{len(names) - failures} of {len(names)} programs passed")
    return 1 if failures else 0


if __name__ == "__main__":
    sys.exit(main())
