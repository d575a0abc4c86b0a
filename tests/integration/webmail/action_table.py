"""What remains on the server if a tab closes during an action, and why some actions may take several requests.

An action is one request. If it cannot be, each prefix is harmless, and the step that makes it look done comes last.
The tests `test_cuts_of_*.py` perform each row by their method `prepare_ROW`, and must meet all its functions.
"""

from collections.abc import Sequence
from typing import Final, NamedTuple


class PageAction(NamedTuple):
    """An action of the webmail or of the admin page."""

    states: Sequence[str]
    """The state after each write. If the action begins with a reading, the state before it comes first."""
    reason: str = ""
    """Why it may stop in each state."""
    functions: Sequence[str] = ()
    """The modules and functions that write after the answer to another request."""


_FORM_STAYS: Final = "It reads first, and the page shows the change only when the server has confirmed it."
_HOLDER_FIRST: Final = "It first checks that the address still has its holder, and shows nothing before the answer."

_WRITING: Final = {
    "sending": PageAction(
        ["Drafts", "Sent"],
        "Send saves, then submits. The next visit says that a saved message was not sent.",
        ["webmail/writing/sending.js submit"],
    ),
    "sending_while_saving": PageAction(
        ["Drafts", "Drafts", "Sent"],
        "A version needs the id of the one that it replaces. The browser has a copy meanwhile.",
        ["webmail/writing/saving.js saveIfUndisputed"],
    ),
    "undo_of_sending": PageAction(["canceled, Drafts"]),
    "saving_without_a_folder": PageAction(
        ["nowhere", "Drafts"],
        "The new folder stays empty, and the browser has a copy of the draft.",
        ["webmail/writing/saving.js writeDraft"],
    ),
    "saving_after_a_new_keyword": PageAction(
        ["no star", "star"],
        "The text is saved, with the keywords that the page knew.",
        ["webmail/writing/saving.js writeVersion"],
    ),
    "opening_a_draft_without_its_flag": PageAction(
        ["no flag", "flag"], "The editor opens last.", ["webmail/actions/writing.js editDraft"]
    ),
    "discarding": PageAction(["nowhere"]),
    "discarding_while_saving": PageAction(
        ["Drafts", "nowhere"],
        "It needs the id of the new version, and says 'Deleting' until the end.",
        ["webmail/writing/saving.js discardDraft"],
    ),
    "discarding_after_a_lost_answer": PageAction(
        ["Drafts", "nowhere"],
        "It must find the saved version, and says 'Deleting' until the end.",
        ["webmail/writing/saving.js destroySaved"],
    ),
    "invitation": PageAction(["shown as declined, refusal in Sent"]),
    "refused_invitation": PageAction(
        ["shown as accepted, refusal in Drafts", "shown as accepted, refusal in nowhere"],
        "An answer that the server does not send stays as a draft.",
        ["webmail/writing/sending.js sendEmail"],
    ),
    "receipt": PageAction(["decided"]),
    "ignoring_a_receipt": PageAction(["decided"]),
    "unsubscribing": PageAction(["asked"]),
    "writing_as_a_team": PageAction(
        ["no identity", "identity"], "The editor opens last.", ["webmail/mail/team-senders.js provideTeamSenders"]
    ),
    "forwarding_from_a_team": PageAction(
        ["nowhere", "Drafts"], "An unused copy of a file expires.", ["webmail/jmap/connection.js sendCalls"]
    ),
    "signing_out": PageAction(
        ["signed in, Drafts", "signed out, Drafts"],
        "Changes need the sign-in, and the page shows the mail until that has ended.",
        ["webmail/session.js signOut"],
    ),
}

_MAIL: Final = {
    "undo_of_deleting": PageAction(["INBOX"]),
    "undo_while_deleting": PageAction(
        ["Trash", "INBOX"],
        "Undo must follow the move. The message returns to the list only when its request leaves.",
        ["webmail/actions/moving.js moveChoice"],
    ),
    "move_to_a_new_folder": PageAction(
        ["INBOX", "New"], "The new folder stays empty.", ["webmail/actions/moving.js askAndMove"]
    ),
    "move_from_a_team": PageAction(
        ["Sales, Junk", "nowhere, Junk"],
        "The copy comes first, so both accounts have the message. One request could destroy mail.",
        ["webmail/mail/operations.js destroying"],
    ),
    "destroying": PageAction(
        ["Trash", "nowhere"],
        "It spares what another program has moved meanwhile. The message stays in sight.",
        ["webmail/mail/operations.js destroying"],
    ),
    "undo_of_destroying": PageAction(["Trash"]),
    "undo_of_destroying_after_renaming": PageAction(
        ["nowhere", "Trash"],
        "It is repeated with the folder's new name. The message stays listed as deleted mail.",
        ["webmail/mail/operations.js restoreEmails"],
    ),
    "blocking": PageAction(
        ["free, INBOX", "blocked, INBOX", "blocked, Junk"],
        "The message stays in sight until the block is stored.",
        ["webmail/settings/blocking.js blockSender"],
    ),
    "undo_of_blocking": PageAction(
        ["blocked, Junk", "free, Junk", "free, INBOX"],
        "The message returns only after the block has ended.",
        ["webmail/settings/blocking.js blockSender"],
    ),
    "first_label": PageAction(
        ["no card, none", "card, none", "card, none", "card, one"],
        "The card for labels, and then the label, stay unused.",
        [
            "webmail/contacts/settings-card.js findOrCreate",
            "webmail/contacts/settings-card.js change",
            "webmail/actions/marking.js labelChosen",
        ],
    ),
    "several_labels": PageAction(["three two"]),
    "deleting_a_label": PageAction(
        ["listed, set", "listed, unset", "unlisted, unset"],
        "The label leaves the list after it has left all messages.",
        ["webmail/mail/bulk.js changeInParts"],
    ),
    "applying_a_rule": PageAction(
        ["INBOX, no star", "INBOX, star", "Junk, star"],
        "Many messages are changed part by part. The rest stays in sight, and repeating completes it.",
        ["webmail/mail/bulk.js changeInParts", "webmail/settings/rule-applying.js performRule"],
    ),
    "undo_of_applying_a_rule": PageAction(
        ["Junk, star", "INBOX, star", "INBOX, no star"],
        "Many messages return part by part, and 'Undone.' comes last.",
        ["webmail/mail/changes.js takeBack", "webmail/mail/bulk.js undoInParts"],
    ),
    "importing_a_message": PageAction(
        ["nowhere", "nowhere", "INBOX"],
        "An unused upload expires, and repeating adds only what is missing.",
        ["webmail/mail/importing.js importMessage"],
    ),
}

_SETTINGS: Final = {
    "filter": PageAction(["on"]),
    "undo_of_deleting_a_filter": PageAction(["on"]),
    "two_changes_of_filters": PageAction(
        ["off", "missing"],
        "Each change is complete, and needs the state that the one before leaves. The page says 'Saving' meanwhile.",
        ["webmail/settings/filters.js store"],
    ),
    "other_script": PageAction(["active"]),
    "forward": PageAction(["none", "forwarded"], _FORM_STAYS, ["webmail/settings/forwarding.js save"]),
    "new_identity": PageAction(["missing", "stored"], _FORM_STAYS, ["webmail/settings/names.js add"]),
    "deleting_an_identity": PageAction(["missing"]),
    "app_password_after_a_lost_answer": PageAction(
        ["1", "0", "1"],
        "A password that nobody has seen is revoked first.",
        ["webmail/settings/access.js revokeUnseen", "webmail/settings/access.js makePassword"],
    ),
    "revoking_app_passwords": PageAction(["0"]),
    "signing_out_a_device": PageAction(["1"]),
    "push": PageAction(["0", "1"], "The next visit subscribes again.", ["webmail/mail/push.js subscribe"]),
    "end_of_push": PageAction(
        ["1", "0"], "The page says that notifications are on until the end.", ["webmail/mail/push.js unsubscribe"]
    ),
    "second_factor_with_a_lost_answer": PageAction(
        ["factor", "factor"],
        "The factor works. Its page offers new recovery codes.",
        ["webmail/settings/second-factor.js replaceLostCodes"],
    ),
    "new_recovery_codes": PageAction(["factor"]),
    "removing_a_second_factor": PageAction(["none"]),
}

_FOLDERS: Final = {
    "subscribing": PageAction(["hidden"]),
    "renaming": PageAction(["old name", "new name"], _FORM_STAYS, ["webmail/settings/mailbox-editing.js storePlace"]),
    "deleting": PageAction(["there", "gone"], _FORM_STAYS, ["webmail/settings/mailbox-deleting.js deleteMailbox"]),
    "undo_of_deleting": PageAction(
        ["rule has the name", "rule has the id"],
        "Rules find the restored folder by its name.",
        ["webmail/settings/scripts.js updateRuleMailboxes"],
    ),
    "restoring_all_its_mail": PageAction(
        ["there", "there"],
        "A folder returns with its mail. Mail of other folders follows, and stays listed as deleted until then.",
        ["webmail/settings/deleted-mail.js restoreEmails"],
    ),
    "end_of_sharing": PageAction(["shared", "private"], _FORM_STAYS, ["webmail/settings/sharing.js setLevel"]),
}

_CONTACTS: Final = {
    "new_contact": PageAction(["[] in 0", "[0] in 1"], _FORM_STAYS, ["webmail/contacts/contact-form.js save"]),
    "changed_contact": PageAction(["[1] in 0", "[1] in 1"], _FORM_STAYS, ["webmail/contacts/contact-form.js save"]),
    "new_group": PageAction(["missing", "stored"], _FORM_STAYS, ["webmail/contacts/group-view.js nameGroup"]),
    "renaming_a_group": PageAction(["stored"]),
    "deleting": PageAction(
        ["[1] in 0", "[] in 0"],
        "It first reads the copy for Undo. The contact stays listed until it is deleted.",
        ["webmail/contacts/selection.js deleteCards"],
    ),
    "undo_of_deleting": PageAction(["[1] in 0"]),
    "merging": PageAction(
        ["[1, 1] in 0", "[1, 2] in 0", "[1, 2] in 0", "[2] in 0"],
        "The joined card is stored before the others are deleted.",
        ["webmail/contacts/selection.js storeMerged"],
    ),
    "undo_of_merging": PageAction(
        ["[1, 2] in 0", "[1, 1] in 0"],
        "The others return before the joined card loses their details.",
        ["webmail/contacts/selection.js storeMerged"],
    ),
    "importing": PageAction(
        ["[1] in 0", "[1, 1] in 0", "[1, 2] in 0", "[1, 2] in 0", "[1, 2] in 1"],
        "An import can be repeated, and adds only what is missing.",
        [f"webmail/contacts/importing.js {name}" for name in ("run", "extendPeople", "addGroups")],
    ),
    "undo_of_importing": PageAction(
        ["[1, 2] in 1", "[1, 2] in 0", "[1, 1] in 0", "[1] in 0"],
        "The imported contacts leave the list last.",
        ["webmail/contacts/importing.js undo"],
    ),
}

_ADMIN_PAGE: Final = {
    "securing": PageAction(["suspended, no key"]),
    "revoking_app_passwords": PageAction(["0"]),
    "resetting_factors": PageAction(["0"]),
    "restoring_a_folder": PageAction(["gone", "there"], _HOLDER_FIRST, ["admin_page/account-page.js actOnHolder"]),
    "restoring_all_except_one": PageAction(
        ["21", "1"], "The rest stays listed as deleted mail.", ["admin_page/deleted-mail.js restoreAll"]
    ),
    "saving_after_another_change": PageAction(
        ["Bea", "Bea Lee"], "A refused save changes nothing, and is repeated.", ["admin_page/account-page.js save"]
    ),
    "deleting_an_account": PageAction(["active", "deleted"], _HOLDER_FIRST, ["admin_page/account-page.js remove"]),
    "restoring_an_account": PageAction(["deleted", "active"], _HOLDER_FIRST, ["admin_page/accounts.js restore"]),
    "importing_accounts": PageAction(
        ["1", "2"],
        "Each account is complete. One whose generated password was not saved needs a new one.",
        ["admin_page/account-import.js createAll"],
    ),
    "new_forward": PageAction(["missing", "stored"], _FORM_STAYS, ["admin_page/forwards.js save"]),
    "new_team": PageAction(["missing", "stored"], _FORM_STAYS, ["admin_page/teams.js openTeamForm"]),
    "deleting_a_group": PageAction(["missing"]),
    "removing_an_administrator": PageAction(["missing"]),
    "requiring_factors": PageAction(["required"]),
    "unblocking": PageAction(["0"]),
    "unblocking_a_network": PageAction(["0"]),
    "retrying_all_mail": PageAction(["0 failed"]),
    "deleting_queued_mail": PageAction(["missing"]),
}

ACTIONS: Final = {
    "writing": _WRITING,
    "mail": _MAIL,
    "settings": _SETTINGS,
    "folders": _FOLDERS,
    "contacts": _CONTACTS,
    "admin_page": _ADMIN_PAGE,
}
