"""Names of mailboxes are replaced, and nothing else."""

from twisted.trial.unittest import SynchronousTestCase

from sora.sieve.mailbox_names import replace_mailbox_names

SCRIPT = """# Grüße: fileinto "a.b";
set "folder" "NAME"; set "shown" "a.b";
if allof (header :is "a.b" "${shown}", not mailboxexists ["NAME", "c"]) {
    FILEINTO :flags "a.b" /* "a.b" */ "NAME"; fileinto "${folder}"; fileinto "${shown}";
} elsif anyof (metadata :comparator "a.b" "NAME" "a.b" "a.b", specialuse_exists "a.b") {
    vacation :fcc "NAME" text:
fileinto "a.b";
.
; fileinto "NAME";
}
"""


class MailboxNameTests(SynchronousTestCase):
    """`replace_mailbox_names`."""

    def test_rest_of_the_text_stays_in_each_encoding_and_with_each_line_end(self) -> None:
        for encoding in ("utf-8", "utf-8-sig", "utf-16", "cp1252"):
            for end in ("\n", "\r\n", "\r"):
                old, new = (
                    SCRIPT.replace("NAME", name).replace("\n", end).encode(encoding) for name in ("a.b", r"ä/\"b")
                )
                self.assertEqual(replace_mailbox_names(old, lambda found: found.name.replace("a.", 'ä/"')), new)

    def test_script_with_a_syntax_error_stays(self) -> None:
        self.assertEqual(replace_mailbox_names(b'fileinto "a"', lambda _: "b"), b'fileinto "a"')
