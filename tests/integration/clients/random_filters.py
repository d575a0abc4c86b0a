"""Makes messages at random, and scripts from the usual tests and actions whose rules fit some of these messages.

Of the accepted differences from Dovecot, they meet only those of `reject` and `deleteheader`.
"""

from random import Random
from typing import NamedTuple

REQUIRE = (
    'require ["body", "comparator-i;ascii-numeric", "copy", "date", "editheader", "envelope", "fileinto", "imap4flags",'
    ' "index", "mailbox", "regex", "reject", "relational", "subaddress", "vacation", "variables"];\n'
)
FOLDERS = ("Work", "Work/Acme", "請求書\u30002026", "نامه\u200cها")
"""The mailboxes that every account has."""
FORMER_ADDRESS = "ann@former.example.com"
_SENDERS = ("kim@example.net", "Shop@Mail.example.com", "boss+x@firm.example")
_SUBJECTS = {
    "Invoice 2041": "Invoice 2041",
    "[rowing] Re: Sunday": "[rowing] Re: Sunday",
    "Grüße aus Köln": "=?utf-8?q?Gr=C3=BC=C3=9Fe_aus_K=C3=B6ln?=",
    "A long subject in two lines": "A long subject\r\n in two lines",
}
_FLAGS = (r"\\Seen", r"\\Flagged", r"\\Answered", "$label1", "work")
_NUMERIC = ':comparator "i;ascii-numeric"'


class TrialMessage(NamedTuple):
    """A message with its envelope, and Sieve tests that are true of it."""

    sender: str
    recipient: str
    raw: bytes
    tests: tuple[str, ...] = ()


def make_message(chance: Random, user: str, number: int) -> TrialMessage:
    """Return a message for a user, whose Message-ID and sender have the number."""
    choose = chance.choice
    author, subject, word = choose(_SENDERS), choose(list(_SUBJECTS)), choose(("anvil", "meadow", "harbour"))
    detail, hops, day = choose(("", "", "shop", "news")), chance.randrange(3), chance.randint(1, 28)
    sender, domain = f"bounce{number}@{author.partition('@')[2]}".lower(), author.partition("@")[2]
    recipient = user.replace("@", f"+{detail}@") if detail else user
    to = choose((recipient, f"Ann <{recipient}>, joe@example.com", FORMER_ADDRESS, "undisclosed-recipients:;"))
    extra = choose(("", "", "List-Id: <rowing.example.net>", "X-Priority: 1", "Auto-Submitted: auto-generated"))
    lines = [
        *(f"Received: from hop{hop}.example by relay.example; 1 Mar 2026 09:00:00 +0000" for hop in range(hops)),
        f"From: Some One <{author}>",
        f"To: {to}",
        f"Subject: {_SUBJECTS[subject]}",
        f"Date: {day} Mar 2026 10:30:00 +0100",
        f"Message-ID: <{number}.{user}>",
        *filter(None, [extra]),
        "",
        f"The {word} is ready.",
        *["x" * 70] * (filling := choose((0, 0, 100))),
    ]
    tests = [
        f'address :is "from" "{author.upper()}"',
        f'address :domain :is ["sender", "from"] "{domain}"',
        f'address :localpart :matches "from" "{author[:2]}*"',
        f'header :is "subject" "{subject}"',
        f'header :contains ["subject", "comments"] ["nothing", "{subject[2:7]}"]',
        f'header :comparator "i;octet" :matches "subject" "*{subject[-4:]}"',
        f'header :regex "from" "<{author[0]}.*@{domain}>$"',
        f'header :contains "to" "{to[:9]}"',
        f'envelope :is "from" "{sender}"',
        f'envelope :detail "to" "{detail}"' if detail else f'envelope "to" "{user}"',
        f'address :is "delivered-to" "{recipient}"',
        f'header :contains "Delivered-To" "{recipient.partition("@")[0]}@"',
        f'header :is "return-path" "<{sender}>"',
        f'header :count "eq" {_NUMERIC} "received" "{hops + 1}"',
        f'header :index {hops + 1} :contains "received" "{f"hop{hops - 1}" if hops else "LMTP"}"',
        f'date :originalzone :value "ge" "date" "date" "2026-03-{day:02}"',
        f'body :text :contains "{word}"',
        "size :over 4K" if filling else "size :under 4K",
        f'exists "{extra.partition(":")[0]}"' if extra else 'not exists "list-id"',
    ]
    return TrialMessage(sender, recipient, "".join(f"{line}\r\n" for line in lines).encode(), tuple(tests))


def make_script(chance: Random, messages: list[TrialMessage]) -> str:
    """Return a script with several rules."""
    rules = []
    if chance.random() < 0.2:
        rules.append(f'if {_make_test(chance, messages)} {{ reject "not wanted"; stop; }}')
    for _ in range(chance.randint(3, 6)):
        rule = f"if {_make_test(chance, messages)} {_make_block(chance)}"
        if chance.random() < 0.3:
            rule += f" elsif {_make_test(chance, messages)} {_make_block(chance)} else {_make_block(chance)}"
        rules.append(rule)
    if chance.random() < 0.4:
        addresses = chance.choice(("", f':addresses "{FORMER_ADDRESS}"', f':addresses "Ann <{FORMER_ADDRESS}>"'))
        rules.insert(chance.randint(1, len(rules)), f'vacation :subject "Away" {addresses} "Back in May.";')
    return REQUIRE + "\n".join(rules)


def _make_test(chance: Random, messages: list[TrialMessage]) -> str:
    one, other = chance.sample(chance.choice(messages).tests, 2)
    state = chance.choice(('exists "x-sorted"', f'hasflag "{chance.choice(_FLAGS)}"', 'mailboxexists "Work"'))
    return chance.choice((one, one, one, f"not {one}", f"allof ({one}, {other})", f"anyof ({one}, not {other})", state))


def _make_block(chance: Random) -> str:
    actions = [_make_action(chance) for _ in range(chance.randint(1, 3))]
    return f"{{ {' '.join(actions)}{' stop;' * (chance.random() < 0.15)} }}"


def _make_action(chance: Random) -> str:
    choose = chance.choice
    folder, flag = choose(FOLDERS), choose(_FLAGS)
    address = choose(("books@example.com", "books@Example.COM", "deputy@example.net"))
    # A target is named either always or never with :copy.
    copy, redirect = ":copy" * (FOLDERS.index(folder) % 2), f"redirect {':copy' * address.startswith('books')}"
    return choose(
        (
            f'fileinto {copy} "{folder}";',
            f'fileinto {copy} "{folder}";',
            f'fileinto {copy} :flags "{flag}" "{folder}";',
            f'fileinto :create "New/{choose("ab")}";',
            'if address :domain :matches "from" "*.*" { set :lower "name" "${1}"; fileinto :create "From/${name}"; }',
            f'{redirect} "{address}";',
            f'{choose(("addflag", "addflag", "setflag", "removeflag"))} "{flag}";',
            f'addheader {choose(("", ":last"))} "X-Sorted" "{choose("123")}";',
            f'deleteheader "{choose(("X-Sorted", "X-Priority", "Delivered-To"))}";',
            choose(("keep; stop;", "discard;")),
        )
    )
