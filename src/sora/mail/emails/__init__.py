"""An account as JMAP sees it: the Emails and threads of all its mailboxes, and changes to them."""
