"""The text that a reader sees of invitations and contact cards."""

from twisted.trial import unittest

from sora.core.language.card_text import show_cards
from sora.core.language.text import fold_text

INVITATION = """Come.
BEGIN:VCALENDAR
BEGIN:VEVENT
PRIORITY:5
DESCRIPTION;ALTREP="cid:a":Bring the refinanc
 ing\\nplan\\, please
ATTENDEE;ROLE=CHAIR;CN="Roe: Bo":mailto:bo@example.net
BEGIN:VALARM
DESCRIPTION:Reminder
END:VALARM
LOCATION:Leith
END:VEVENT
END:VCALENDAR
Bye.""".replace("\n", "\r\n")


class CardTextTests(unittest.TestCase):
    def test_invitation_shows_its_values_also_in_the_stored_form(self) -> None:
        shown = "Come.\r\nBring the refinancing plan, please\nRoe: Bo\nbo@example.net\nLeith\r\nBye."
        self.assertEqual((show_cards(INVITATION), show_cards(fold_text(INVITATION))), (shown, fold_text(shown)))

    def test_contact_card_shows_encoded_values_and_no_photo(self) -> None:
        card = (
            "BEGIN:VCARD\nFN;CHARSET=UTF-8;ENCODING=QUOTED-PRINTABLE:M=C3=\n=BCller\n"
            "PHOTO;ENCODING=b:AAAA\n BB==\nitem1.TEL;TYPE=work:+49 30 1\nEND:VCARD"
        )
        self.assertEqual(show_cards(card), "Müller\n+49 30 1")

    def test_addresses_in_parameters_are_shown(self) -> None:
        invitation = "BEGIN:VCALENDAR\nORGANIZER;CN=Bo;EMAIL=bo@example.net:mailto:x7@example.com\nEND:VCALENDAR"
        card = 'BEGIN:VCARD\nADR;LABEL="Quay 5\\nLeith^nUK":\nEND:VCARD'
        self.assertEqual(show_cards(invitation), "Bo\nbo@example.net\nx7@example.com")
        self.assertEqual(show_cards(card), "Quay 5 Leith UK\n")

    def test_card_without_an_end_stays_as_it_is(self) -> None:
        text = "BEGIN:VCARD\nand other words"
        self.assertEqual(show_cards(text), text)
