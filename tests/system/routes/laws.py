"""Compares what has become of a letter with the model, and the ways of sending it with each other.

| law | is broken if |
|---|---|
| lost | after 250, an effect is missing that the manual demands |
| unfiled | that effect is a shared folder, which the filter of a forward without copies names |
| fewer | an account has the message, but not once for each of its addresses in the envelope |
| exact | there is a copy, or one more, that the model does not have |
| twice | more leaves for an outside address than there are accounts that send it |
| answer | a recipient is accepted or refused against the model |
| company | a recipient alone has an effect or an answer that is missing beside other recipients |
| order | the order of the recipients, or their division into transactions, changes who has the message |
| retry | a repeated transaction changes the result |
| trace | the trace names something that has not happened, or the preview of a removal differs from the folders |
| stuck | mail still waits when nothing is full or locked |
"""

from collections import Counter
from collections.abc import Iterator
from typing import NamedTuple

from tests.system.routes.model import RouteModel
from tests.system.routes.organisation import Letter, Organisation, find_owner, is_outside
from tests.system.routes.site import SentMessage


class Finding(NamedTuple):
    law: str
    text: str


def judge_letter(organisation: Organisation, letter: Letter, sent: dict[str, SentMessage]) -> Iterator[Finding]:
    """Yield the findings for a letter. `sent` has its message for each way of sending."""
    whole = RouteModel(organisation, letter, letter.recipients)
    for way, message in sent.items():
        if waiting := message.waiting + [one for one, answer in message.answers.items() if answer[0] == "4"]:
            findings = [Finding("stuck", f"{waiting} {message.answers}")]
        else:
            model = RouteModel(organisation, letter, list(message.answers))
            findings = [*_compare_with_model(organisation, model, message), *_check_trace(message)]
            findings += _compare_with_joint(whole, way, message, sent["jointly"])
        yield from (Finding(law, f"{way}: {text}") for law, text in findings)


def _compare_with_model(organisation: Organisation, model: RouteModel, message: SentMessage) -> Iterator[Finding]:
    for address, answer in message.answers.items():
        is_accepted = answer[0] == "2"
        if is_accepted != model.is_accepted[address] and not (is_accepted and model.has_open_answers):
            yield Finding("answer", f"{address} gets {answer}")
    for name, effects in dict.fromkeys(model.list_duties()):
        if not any(message.effects[effect] for effect in effects):
            account = organisation.accounts[name]
            is_shared = all("/" in effect and find_owner(effect) != name for effect in effects)
            law = "unfiled" if is_shared and account.targets and not account.keeps_copy else "lost"
            yield Finding(law, f"no {' or '.join(sorted(effects))} for {name}")
    stored = Counter(find_owner(folder) for folder, _ in message.places)
    for name, least in model.count_own_copies().items():
        if 0 < stored[name] < least:
            yield Finding("fewer", f"{name} has {stored[name]} copies for {least} addresses")
    most = model.count_most_effects()
    for effect in message.effects - most:
        law = "twice" if is_outside(effect) and most[effect] else "exact"
        yield Finding(law, f"{message.effects[effect]} of {effect}, and not at most {most[effect]}")


def _compare_with_joint(whole: RouteModel, way: str, message: SentMessage, joint: SentMessage) -> Iterator[Finding]:
    """Compare only the effects about which the manual leaves no choice."""
    certain = {effect for _, effects in whole.list_duties() if len(effects) == 1 for effect in effects}
    if way == "repeated":
        if not whole.has_open_effects and message.effects != joint.effects:
            yield Finding("retry", f"{dict(message.effects)}, and otherwise {dict(joint.effects)}")
    elif way.startswith("only"):
        [(address, answer)] = message.answers.items()
        if answer[0] == "2" != joint.answers[address][0]:
            yield Finding("company", f"{address} gets {joint.answers[address]} beside the others")
        if missing := certain & {*message.effects} - {*joint.effects}:
            yield Finding("company", f"{sorted(missing)} happens for {address} alone, but not jointly")
    elif changes := certain & ({*message.effects} ^ {*joint.effects}):
        yield Finding("order", f"{sorted(changes)} differs from the joint delivery")


def _check_trace(message: SentMessage) -> Iterator[Finding]:
    """trace-mail.md: an entry names the first copy of a delivery. phishing.md: the preview shows all copies."""
    places = {(folder.partition("/")[2], uid) for folder, uid in message.places}
    with_copy = {entry["email"] for entry in message.traced if entry["outcome"] == "stored"}
    for entry in message.traced:
        outcome, is_filed = entry["outcome"], any(reason.startswith("file into") for reason in entry["filtered"])
        if outcome == "stored" and (entry["mailbox"], entry["uid"]) not in places:
            yield Finding("trace", f"{entry['recipient']} is not in {entry['mailbox']}, UID {entry['uid']}")
        if outcome == "duplicate" and entry["email"] not in with_copy:
            yield Finding("trace", f"{entry['recipient']} is called a duplicate, and has no other delivery")
        if outcome == "taken" and is_filed:
            yield Finding("trace", f"{entry['recipient']} is not stored, but has {entry['filtered']}")
    if (stored := Counter(folder for folder, _ in message.places)) != message.previewed:
        yield Finding("trace", f"the preview of a removal has {dict(message.previewed)}, and not {dict(stored)}")
