"""What several tests need to know of curl and mbsync."""

LOGIN_DENIED = 67

CONFIGURATION = """
IMAPAccount lab
Host localhost
Port {port}
User {user}
Pass {password}
SSLType IMAPS
CertificateFile {certificate}

IMAPStore far
Account lab

MaildirStore near
Path {directory}/mail/
Inbox {directory}/mail/INBOX
SubFolders Verbatim

Channel both
Far :far:
Near :near:
Patterns *
Create Both
Remove Both
Expunge Both
SyncState *
"""
# mbsync adds this field to every message that it copies, in either direction.
MARK = (b"X-TUID:",)
LIMIT = 300.0
