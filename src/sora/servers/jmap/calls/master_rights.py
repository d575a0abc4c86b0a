"""What a master may do by JMAP: read, file and send the mail of the one account that it has opened.

The principle: whatever is not listed here is refused, so a new method gives a master nothing. Within these methods,
`JmapContext` hides other accounts and their addresses, `read_blob` hides filter scripts, and Mailbox/set only creates
mailboxes. Nothing issues a token or a ticket to a master, because these could outlast it.
"""

from typing import Final

MASTER_METHODS: Final = frozenset(
    f"{type}/{verb}"
    for type, verbs in {
        "Core": ("echo",),
        "Mailbox": ("get", "changes", "query", "queryChanges", "set"),
        "Thread": ("get", "changes"),
        "Email": ("get", "changes", "query", "queryChanges", "set", "import", "parse"),
        "SearchSnippet": ("get",),
        "Blob": ("get", "lookup", "upload"),
        "Identity": ("get", "changes"),
        "EmailSubmission": ("get", "changes", "query", "queryChanges", "set"),
        "MDN": ("parse", "send"),
    }.items()
    for verb in verbs
)
MASTER_STATE_TYPES: Final = frozenset(("Mailbox", "Thread", "Email", "EmailDelivery", "Identity", "EmailSubmission"))
"""The types of the opened account whose new states a master hears of."""
MASTER_REFUSAL: Final = "a master may only read, file and send mail"
