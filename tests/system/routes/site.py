"""One generated organisation on a real installation: builds it, sends its letters, and reads the results."""

import copy
import itertools
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from typing import Any, NamedTuple
from urllib.parse import quote

import attrs

from tests.support import warm
from tests.support.blocking_clients import eventually, expect, send_to_recipients
from tests.system.installation import Installation
from tests.system.routes.organisation import (
    GROUP,
    PUBLIC,
    Account,
    Letter,
    Organisation,
    Rule,
    is_outside,
    parse_name,
)

SERVER_SCRIPTS = {
    "before": 'if allof (header "X-Kind" "notice", header :matches "X-Original-To" "all*") { discard; }',
    "after": 'require "fileinto"; if header "X-Kind" "bulk" { fileinto "Archive"; }',
}
_EXTENSIONS = '"fileinto", "copy", "reject", "vacation", "duplicate", "envelope", "subaddress", "editheader"'
_CONDITIONS = {
    "always": "true",
    "listed": 'exists "X-Original-To"',
    "direct": 'not exists "X-Original-To"',
    "by all": 'header :matches "X-Original-To" "all*"',
    "detail": 'envelope :detail "to" "x"',
    "alias": 'envelope :matches "to" "*.alias@*"',
}
_PLAIN_ACTIONS = {
    "keep": "keep;",
    "discard": "discard;",
    "reject": 'reject "No"; stop;',
    "duplicate": "if duplicate { discard; stop; }",
    "addheader": 'addheader "X-Tag" "1";',
}
_PAGE = 200
_labels = (f"c{number}" for number in itertools.count(1))


class Sending(NamedTuple):
    """One way to send a letter: its transactions while accounts are full or locked, and those afterwards."""

    early: list[list[str]]
    late: list[list[str]] | None = None
    """By default, the recipients that were deferred."""
    is_concurrent: bool = False


def list_sendings(recipients: list[str]) -> dict[str, Sending]:
    """Return the ways in which a letter is sent, each time as a new message."""
    apart = [[one] for one in recipients]
    ways = {
        "jointly": Sending([recipients]),
        "repeated": Sending([recipients] * 2, [recipients]),
        "twice at once": Sending([recipients] * 2, is_concurrent=True),
    }
    if len(recipients) > 1:
        ways |= {"reversed": Sending([recipients[::-1]]), "last again": Sending([recipients, recipients[-1:]])}
        ways |= {"apart": Sending(apart), "apart at once": Sending(apart, is_concurrent=True)}
        ways |= {f"only {one}": Sending([[one]]) for one in recipients}
    return ways


@attrs.define
class SentMessage:
    """One letter in one way, and what has become of it."""

    sending: Sending
    sender: str
    text: bytes
    answers: dict[str, str] = attrs.Factory(dict)
    effects: Counter[str] = attrs.Factory(Counter)
    places: list[tuple[str, int]] = attrs.Factory(list)
    """The folder and the UID of each copy."""
    previewed: Counter[str] = attrs.Factory(Counter)
    """The folders of the copies that the preview of a removal shows."""
    traced: list[Any] = attrs.Factory(list)
    waiting: list[str] = attrs.Factory(list)


class Site:
    """An organisation in domains of its own. What the server refuses to set up is taken out of the organisation."""

    def __init__(self, installation: Installation, organisation: Organisation) -> None:
        self._installation, self.organisation = installation, copy.deepcopy(organisation)
        self._accounts, self.label = self.organisation.accounts, next(_labels)
        self._domain, self._guest_domain = f"{self.label}.example", f"guest.{self.label}.example"
        self._words = repr(organisation)
        self.messages: dict[str, SentMessage] = {}
        """By their subjects."""
        self.sent: list[dict[str, SentMessage]] = []
        """For each letter, the message of each way."""

    def spell(self, address: str) -> str:
        """Return the real address of an address or a target of the model."""
        if is_outside(address):
            return f"{address[1:]}@outside.{self._domain}"
        if address.endswith("@brand"):
            return f"{address}{self._domain}"
        is_guest = self._accounts.get(parse_name(address), Account()).is_guest
        return f"{address}@{self._guest_domain if is_guest else self._domain}"

    def _spell_owner(self, name: str) -> str:
        return self.spell("(shared)" if name == PUBLIC else name)

    def _try(self, operation: str, body: Any = None) -> tuple[int, Any]:
        method, path = operation.split(maxsplit=1)

        def call() -> tuple[int, Any]:
            status, answer = self._installation.call_api("one", method, quote(path, "/?=&@"), body)
            expect(status < 500, f"`{operation}` keeps failing: {status} {answer}")
            return status, answer

        return eventually(call)

    def _call(self, operation: str, body: Any = None) -> Any:
        status, answer = self._try(operation, body)
        expect(status < 300, f"`{operation}` fails: {body}: {status} {answer}")
        return answer

    def _succeeds(self, operation: str, body: Any = None) -> bool:
        return self._try(operation, body)[0] < 300

    # ------------------------------------------------------------ building

    def build(self) -> None:
        self._create_accounts()
        for name, account in self._accounts.items():
            self._configure_account(name, account)
        if GROUP in self._words:
            members, path = self.organisation.group, f"/groups/{self.spell(GROUP)}/members"
            members[:] = [name for name in members if self._succeeds(f"PUT {path}/{self.spell(name)}")]
        for name, account in self._accounts.items():
            if account.state == "left":
                self._let_leave(name, account)
        for name, account in self._accounts.items():
            if account.state == "suspended":
                self._call(f"PATCH /accounts/{self.spell(name)}", {"status": "suspended"})
            elif account.state == "deleted":
                self._call(f"DELETE /accounts/{self.spell(name)}")
        self._set_domain_rules()

    def _place_domain(self, domain: str, cell: str) -> None:
        if self._installation.has_cells:
            warm.run(*self._installation.make_command("one", ["cells", "place", domain, cell]))

    def _create_accounts(self) -> None:
        """The first cell comes last, so that it is the domain's home, which has the group and the public folder."""
        for (is_guest, cell), names in itertools.groupby(self._order_accounts(), self._find_place):
            self._place_domain(self._guest_domain if is_guest else self._domain, cell)
            for name in names:
                self._create_account(name, self._accounts[name])
        if any(account.is_guest for account in self._accounts.values()):
            self._call(f"PATCH /organisations/{self._guest_domain}", {"is_customer": True})
        if f"{PUBLIC}/" in self._words:
            self._call(f"POST /domains/{self._domain}/mailboxes", {"name": "Pub"})
        if "@brand" in self._words:
            self._call(f"PUT /domains/brand{self._domain}/alias", {"main_domain": self._domain})
        if GROUP in self._words:
            self._call(f"PUT /groups/{self.spell(GROUP)}", {"members": []})

    def _find_place(self, name: str) -> tuple[bool, str]:
        return self._accounts[name].is_guest, self._accounts[name].cell

    def _order_accounts(self) -> list[str]:
        people_first = sorted(self._accounts, key=lambda name: self._accounts[name].kind != "person")
        return sorted(people_first, key=self._find_place, reverse=True)

    def _create_account(self, name: str, account: Account) -> None:
        address = self.spell(name)
        if account.kind == "person":
            self._call("POST /accounts", {"email": address})
        elif account.kind == "team":
            self._call("POST /teams", {"email": address, "members": list(map(self.spell, account.team_members))})
        else:
            self._call(f"PUT /forwards/{address}", {"targets": [self.spell(">first")], "new_domain": True})
        if f"{name}.alias" in self._words:
            self._call(f"PUT /accounts/{address}/aliases/{self.spell(f'{name}.alias')}")
        if name == self.organisation.catch_all:
            self._call(f"PUT /accounts/{address}/aliases/{self.spell('*')}")
        if f"{name}/Own" in self._words:
            self._call(f"POST /accounts/{address}/mailboxes", {"name": "Own"})

    def _configure_account(self, name: str, account: Account) -> None:
        address = self.spell(name)
        for owner, mailbox in (folder.split("/") for folder in account.writes_into):
            if owner == PUBLIC or name not in self._accounts[owner].team_members:
                path = f"/accounts/{self._spell_owner(owner)}/mailboxes/{mailbox}/acl/{address}"
                self._call(f"PUT {path}", {"rights": "lrp"})
        if account.targets and account.state != "left":
            targets = list(map(self.spell, account.targets))
            self._call(f"PUT /forwards/{address}", {"targets": targets, "keep_copy": account.keeps_copy})
        if account.rules:
            lines = [
                f"if {_CONDITIONS[rule.condition]} {{ {self._write_action(name, rule)} }}" for rule in account.rules
            ]
            script = "\n".join([f"require [{_EXTENSIONS}];", *lines]).encode()
            self._call(f"PUT /accounts/{address}/scripts/main?activate=true", script)
        if account.is_full:
            self._call(f"PATCH /accounts/{address}/quota", {"storage": 1})

    def _write_action(self, name: str, rule: Rule) -> str:
        if rule.action == "vacation":
            return f'vacation :subject "reply {name}" "Away";'
        if rule.action in _PLAIN_ACTIONS:
            return _PLAIN_ACTIONS[rule.action]
        if rule.action == "redirect":
            argument = self.spell(rule.argument)
        else:
            owner, mailbox = rule.argument.split("/")
            argument = {name: mailbox, PUBLIC: f"Shared/{mailbox}"}.get(owner, f"Other Users/{owner}/{mailbox}")
        return f'{rule.action}{" :copy" * rule.has_copy} "{argument}";'

    def _let_leave(self, name: str, account: Account) -> None:
        operation, terms = f"POST /accounts/{self.spell(name)}/leave", {"refuse": account.refuses_mail}
        if account.has_parting_reply:
            terms |= {"reply": "Gone", "reply_subject": f"reply {name}"}
        if not (account.targets and self._succeeds(operation, terms | {"successor": self.spell(account.targets[0])})):
            account.targets = []
            self._call(operation, terms)

    def _set_domain_rules(self) -> None:
        organisation, path = self.organisation, f"/domains/{self._domain}"
        blocked = {"blocked": [self._name_sending_domain("blocked")]}
        if "'blocked'" in self._words and not self._succeeds(f"PATCH {path}/blocked-senders", blocked):
            organisation.letters = [letter for letter in organisation.letters if letter.kind != "blocked"]
        organisation.has_ban = organisation.has_ban and self._succeeds(f"PUT {path}/forward-ban", {"forbidden": True})
        if organisation.is_locked:
            self._call(f"PATCH /organisations/{self._domain}", {"state": "locked"})

    def lift_obstacles(self) -> None:
        """End the lock, and make room in all accounts."""
        if self.organisation.is_locked:
            self._call(f"PATCH /organisations/{self._domain}", {"state": "active"})
        for name, account in self._accounts.items():
            if account.is_full and account.state != "deleted":
                self._call(f"DELETE /accounts/{self.spell(name)}/quota")

    # ------------------------------------------------------------ sending

    def _name_sending_domain(self, kind: str) -> str:
        return f"{'bad' if kind == 'blocked' else 'from'}.{self.label}.test"

    def _write_message(self, letter: Letter, sending: Sending) -> SentMessage:
        subject = f"m{len(self.messages)}.{self.label}"
        author = f"{subject}@{self._name_sending_domain(letter.kind)}"
        fields = [f"From: {author}", f"To: {', '.join(map(self.spell, letter.recipients))}", f"Subject: {subject}"]
        fields += [f"Message-ID: <{subject}@x>", "X-Spam: Yes" if letter.kind == "spam" else f"X-Kind: {letter.kind}"]
        text = "\r\n".join([*fields, "", "Hello", ""]).encode()
        self.messages[subject] = SentMessage(sending, "" if letter.kind == "bounce" else author, text)
        return self.messages[subject]

    def _send(self, message: SentMessage, recipients: list[str]) -> None:
        """One transaction. The first final answer counts, because a sender that repeats has not seen it."""
        door, addresses = self._installation.find_door("lmtp"), list(map(self.spell, recipients))
        for one, answer in zip(
            recipients, send_to_recipients(door, message.sender, addresses, message.text), strict=True
        ):
            if message.answers.setdefault(one, answer)[0] == "4":
                message.answers[one] = answer

    def send_early(self) -> None:
        with ThreadPoolExecutor() as threads:
            for letter in self.organisation.letters:
                ways = list_sendings(letter.recipients)
                self.sent.append({way: self._write_message(letter, sending) for way, sending in ways.items()})
                for message in self.sent[-1].values():
                    run_each = threads.map if message.sending.is_concurrent else map
                    list(run_each(self._send, itertools.repeat(message), message.sending.early))

    def send_late(self) -> None:
        for message in self.messages.values():
            deferred = [address for address, answer in message.answers.items() if answer[0] == "4"]
            for recipients in filter(None, message.sending.late or [deferred]):
                self._send(message, recipients)

    # ------------------------------------------------------------ reading

    def read_results(self) -> None:
        for name in (*self._accounts, *[PUBLIC] * (f"{PUBLIC}/" in self._words)):
            self._read_folders(name)
        for domain in {self._name_sending_domain(letter.kind) for letter in self.organisation.letters}:
            for group in self._call(f"GET /messages/copies?sender={domain}")["groups"]:
                owners = (one["email"].partition("@")[0].replace("(shared)", PUBLIC) for one in group["copies"])
                folders = (f"{owner}/{one['mailbox']}" for owner, one in zip(owners, group["copies"], strict=True))
                self.messages[group["subject"]].previewed.update(folders)
            self._read_trace(domain)

    def _read_folders(self, name: str) -> None:
        for offset in itertools.count(0, _PAGE):
            page = self._call(f"GET /accounts/{self._spell_owner(name)}/messages?limit={_PAGE}&offset={offset}")
            for one in page["messages"]:
                if message := self.messages.get(one["subject"]):
                    message.effects[folder := f"{name}/{one['mailbox_path']}"] += 1
                    message.places.append((folder, one["uid"]))
            if offset + _PAGE >= page["total"]:
                return

    def _read_trace(self, domain: str) -> None:
        path = first_path = f"/messages/trace?sender={domain}&limit=1000"
        while path:
            page = self._call(f"GET {path}")
            for entry in page["messages"]:
                if message := self.messages.get((entry["message_id"] or "").partition("@")[0]):
                    message.traced.append(entry)
            path = page["next_before"] and f"{first_path}&before={page['next_before']}"
