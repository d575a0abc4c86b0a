"""The installations that both versions get: a family, a provider, and three firms with a helpdesk.

All have the same people in `HOME`, and a neighbour. So one table of sample values serves them all. They are made only
with calls that each compared release knows.
"""

from typing import Any, Final, NamedTuple

FIRST_RELEASE: Final = "cdd1d87f"
"""Release 1.2, which guessed the owners of domains."""
HOME: Final = "home.example"
SECOND: Final = "second.example"
PASSWORD: Final = "a lantern in the harbour"
ANN, BOB, HELP, GONE = (f"{name}@{HOME}" for name in ("ann", "bob", "help", "gone"))
ALIAS, LIST, TEAM, GROUP, NEWCOMER = (f"{name}@{HOME}" for name in ("anna", "all", "info", "staff", "new"))
OUTSIDER: Final = "friend@outside.example"
SCRIPT: Final = 'require "fileinto"; if header :contains "subject" "anna@" { fileinto "Projects"; }'
MESSAGE: Final = f"From: {OUTSIDER}\r\nTo: {ANN}\r\nSubject: hello\r\n\r\nA first message.\r\n"

ApiCall = tuple[str, str, Any]
"""A method, a path, and a body."""


class SampleInstallation(NamedTuple):
    """The domains and the callers of one kind of installation."""

    name: str
    other_domain: str
    """The domain of the neighbour."""
    first_calls: tuple[ApiCall, ...] = ()
    keys: tuple[tuple[str, dict[str, Any]], ...] = ()
    """The name and the limits of each API key beside the operator's."""
    administrator: dict[str, Any] | None = None
    """The rights of `HELP` on the admin page."""
    is_linked: bool = False
    is_upgraded: bool = False
    """Whether `FIRST_RELEASE` enters the data."""
    actions: str = "*"
    """Shell patterns for the operations and commands that are called."""

    @property
    def neighbour(self) -> str:
        return f"cy@{self.other_domain}"

    @property
    def recipients(self) -> list[str]:
        """The addresses that get a message after each change."""
        return sorted({ANN, ALIAS, LIST, TEAM, NEWCOMER, self.neighbour, *self.name_in_other_domain("board", "new")})

    def name_in_other_domain(self, *names: str) -> list[str]:
        return [f"{name}@{self.other_domain}" for name in names]

    def list_calls(self) -> list[ApiCall]:
        """Return the operator's calls that fill the installation."""
        people = (ANN, BOB, HELP, GONE, self.neighbour)
        folders = ("Projects", "Old")
        return [
            *self.first_calls,
            *(("POST", "/accounts", {"email": one, "password": PASSWORD, "new_domain": True}) for one in people),
            *([("PUT", f"/domains/{HOME}/links/{self.other_domain}", None)] if self.is_linked else []),
            ("DELETE", f"/accounts/{GONE}", None),
            ("PUT", f"/accounts/{ANN}/aliases/{ALIAS}", None),
            *(("POST", f"/accounts/{ANN}/mailboxes", {"name": name}) for name in folders),
            *(("POST", "/mail/deliver", {"message": MESSAGE, "recipients": [ANN], "mailbox": one}) for one in folders),
            ("DELETE", f"/accounts/{ANN}/mailboxes/Old", None),
            ("PUT", f"/accounts/{ANN}/scripts/spare", SCRIPT.encode()),
            ("PUT", f"/accounts/{ANN}/scripts/main?activate=true", SCRIPT.encode()),
            ("PUT", f"/accounts/{ANN}/mailboxes/Projects/acl/{BOB}", {"rights": "lr"}),
            ("PUT", f"/accounts/{ANN}/senders/{BOB}", None),
            ("POST", f"/accounts/{ANN}/credentials", {"name": "spare"}),
            ("PUT", f"/groups/{GROUP}", None),
            ("PUT", f"/groups/{GROUP}/members/{ANN}", None),
            ("POST", "/teams", {"email": TEAM, "members": [ANN, BOB]}),
            ("POST", f"/domains/{HOME}/mailboxes", {"name": "Projects"}),
            ("PUT", f"/forwards/{LIST}", {"targets": [ANN, self.neighbour, OUTSIDER]}),
            ("PUT", f"/forwards/board@{self.other_domain}", {"targets": [ANN]}),
            ("POST", "/masters", {"name": "spare", "password": PASSWORD}),
            ("POST", "/api-keys", {"name": "spare"}),
            ("PUT", f"/administrators/{HELP}", self.administrator),
        ]


_OWNER_ACTIONS: Final = "*account*|*profile*|*forward*|*alias*|*domain*|*organisation*|*owner*|*team*|*group*"
INSTALLATIONS: Final = (
    SampleInstallation(
        "family", HOME, keys=(("reading-key", {"read_only": True}),), administrator={"everything": True}
    ),
    SampleInstallation("firm", SECOND, administrator={"domains": [HOME]}),
    SampleInstallation(
        "provider",
        SECOND,
        first_calls=tuple(
            ("PATCH", f"/organisations/{domain}", {"state": state, "max_accounts": 20})
            for domain in (HOME, SECOND)
            for state in ("prepared", "active")
        ),
        keys=(("domain-key", {"domain": HOME}), ("stranger-key", {"domain": SECOND})),
        administrator={"domains": [HOME]},
    ),
    SampleInstallation(
        "linked",
        SECOND,
        keys=(("domain-key", {"domain": HOME}),),
        administrator={"domains": [HOME]},
        is_linked=True,
        actions=_OWNER_ACTIONS,
    ),
    SampleInstallation("upgraded", SECOND, administrator={"domains": [HOME]}, is_upgraded=True, actions=_OWNER_ACTIONS),
)
