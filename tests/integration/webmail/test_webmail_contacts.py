"""The webmail's address book: its files, its pages, completion, and senders whose pictures are shown."""

import json
from typing import Any

from tests.integration.webmail.page_actions import CHOOSE_FILE, TYPE
from tests.integration.webmail.sample_mail import PictureServer, make_message
from tests.integration.webmail.webmail_user import TABLE, WebmailTests, WebmailUser, write_import
from tests.support.long import long_test

GOOGLE = """First Name,Last Name,Birthday,Notes,Labels,E-mail 1 - Label,E-mail 1 - Value,Phone 1 - Label,\
Phone 1 - Value,Address 1 - Label,Address 1 - Street,Address 1 - City
Zoë,Müller,1990-01-31,"=a, ""b""
c",Choir ::: * myContacts,Work,zoe@example.net ::: z@example.org,Mobile,+44 1,Home,1 Quay St,Leeds
"""
OUTLOOK = """Vorname;Nachname;Straße privat;Ort privat;Mobiltelefon;Jahrestag;Geburtstag;Kategorien;E-Mail-Adresse;\
E-Mail-Typ;E-Mail: Angezeigter Name;E-Mail 2: Adresse;Geschlecht;Notizen;Privat
Zoë;Müller;1 Quay St;Leeds;+44 1;0.0.00;31.1.1990;Choir;/o=Exchange/cn=zoe;EX;Zoë (zoe@example.net);z@example.org;\
Keine Angabe;"=a, ""b""
c";Aus
"""
VCARD_3 = """BEGIN:VCARD
VERSION:3.0
N:Müller;Zoë;;;
item1.EMAIL;type=INTERNET;type=pref:zoe@exam
 ple.net
item1.X-ABLabel:_$!<Other>!$_
EMAIL:z@example.org
TEL;TYPE=CELL:+44 1
ADR;TYPE=HOME:;;1 Quay St;Leeds;;;
BDAY:1990-01-31
NOTE:=a\\, "b"\\nc
CATEGORIES:myContacts,Choir
END:VCARD
"""
VCARD_2 = """BEGIN:VCARD
VERSION:2.1
N;CHARSET=ISO-8859-1;ENCODING=QUOTED-PRINTABLE:M=FCl=
ler;Zo=EB
EMAIL;PREF;INTERNET:zoe@example.net
EMAIL:z@example.org
TEL;CELL:+44 1
PHOTO;ENCODING=BASE64;JPEG:
/9j/
AAAA

ADR;HOME:;;1 Quay St;Leeds
BDAY:19900131
NOTE;QUOTED-PRINTABLE:=3Da, "b"=0D=0Ac
CATEGORIES:Choir
END:VCARD"""
ZOE = {
    "name": "Zoë Müller",
    "emails": ["zoe@example.net", "z@example.org"],
    "phones": ["mobile +44 1"],
    "addresses": ["private 1 Quay St\nLeeds"],
    "birthday": "1990-01-31",
    "notes": ['=a, "b"\nc'],
    "groups": ["Choir"],
}
FILES_OF_ZOE = {
    "Google": GOOGLE.encode(),
    "Google, older, in UTF-16": GOOGLE.replace("First", "Given").replace("Label,", "Type,").encode("utf-16"),
    "Google from a spreadsheet": f"sep=,\nContacts\n\n{GOOGLE},,,\n".replace("1990-01-31", "32904").encode("utf-8-sig"),
    "Google twice, with CR": (GOOGLE + GOOGLE.partition("\n")[0]).replace("\n", "\r").encode("utf-16-le"),
    "Outlook in German": OUTLOOK.replace("\n", "\r\n").encode("cp1252"),
    "Outlook with tabs": OUTLOOK.replace(";", "\t").replace("31.1.1990", "1/31/1990").encode(),
    "vCard 3.0": VCARD_3.replace("\n", "\r\n").encode(),
    "vCard 4.0": VCARD_3.replace("3.0", "4.0").replace(";TYPE=CELL:", ';TYPE="voice,cell":tel:').lower().encode(),
    "vCard 2.1": VCARD_2.encode(),
}
OUTLOOK_HEADINGS = (
    "Vorname|Nachname|Position|Straße privat|Weiterer Ort|Telefon (privat 2)|E-Mail 2: Adresse|E-Mail 2: Typ",
    "Prénom|Nom|Titre|Rue (domicile)|Ville (autre)|Téléphone 2 (domicile)|Adresse de messagerie|Type de messagerie",
    "Nombre|Apellidos|Puesto|Calle del domicilio|Otra ciudad|Particular|Dirección del correo electrónico 3|Prioridad",
    "Nome|Cognome|Posizione|Via (ab.)|Altra città|Abitazione|Indirizzo posta elettronica|Tipo posta elettronica",
    "Voornaam|Achternaam|Functie|Huisadres, straat|Ander adres, plaats|Telefoon thuis|E-mailadres|E-mailtype",
    "Primeiro nome|Sobrenome|Cargo|Endereço residencial|Cidade|Telefone residencial|Endereço de email 2|Prioridade",
    "Imię|Nazwisko|Stanowisko|Adres domowy - ulica|Inny adres - miejscowość|Telefon domowy|Adres e-mail|Charakter",
)
OLD_VCARD = r"""BEGIN:VCARD
VERSION:2.1
FN:Ann
ADR;WORK:;;1 Mill St
LABEL;WORK:1 Mill St
LABEL;HOME:1 Quay St
NOTE:C:\new
END:VCARD"""
REFUSED = {
    b"": "empty",
    b"Name,E-mail\n": "empty",
    b"Dear Ann\nHello\n": "headings",
    b"PK\x03\x04": "workbook",
    b'Name,E-mail\nAnn,a@b\n"Bob,b@c\n': "quote in line 3",
    b'Name,Notes\nAnn,"a\nBob,"b"\n': "quote in line 2",
}
REMARKED = {
    "Name,E-mail\nAnn,ann at home": "address 2",
    "Name,Birthday\nAnn,1990-12\nBob,2/30/1990": "date 2,date 3",
    "Name,Phone\nAnn,4.9151E+11": "phone 2",
    'Name,Notes\nAnn,"a\nb"\nDoe, Bob,c\n,lost': "columns 4,nameless 5",
    "BEGIN:VCARD\nFN:Ann\nstray\nBEGIN:VCARD\nEND:VCARD": "line 3,unfinished 1,nameless 4",
}
MODULES = ["import-file", "cards", "vcard-writing", "csv-writing"]
SET_UP = """(async () => {
  Object.assign(window, ...(await Promise.all([%s])));
  window.read = (octets, choices) => readContactFile(Uint8Array.from(octets), choices);
  window.summarize = (octets, choices) => read(octets, choices).contacts.map(({ card, groups }) => ({
    name: readName(card),
    emails: listAddresses(card),
    phones: listEntries(card, "phones").map((one) => `${readUse(one)} ${one.number}`),
    addresses: listEntries(card, "addresses").map((one) => `${readUse(one)} ${writePostalAddress(one)}`),
    birthday: writeDate(readDate(card, "birth")),
    notes: listEntries(card, "notes").map((one) => one.note),
    groups,
  }));
  window.rewrite = (octets, write) =>
    write(read(octets).contacts.map(({ card, groups }) => ({ card: { uid: "u", ...card }, groups })));
})()"""
CATCH_DOWNLOAD = """(() => {
  const makeUrl = URL.createObjectURL;
  URL.createObjectURL = (blob) => (blob.text().then((text) => (window.saved = text)), makeUrl(blob));
})()"""
PRESS_ENTER = "document.querySelector('#write-to').dispatchEvent(new KeyboardEvent('keydown', { key: 'Enter' }))"
CLUB = """First Name,Last Name,E-mail Address,Birthday,Categories
Zoë,Müller,zoe@example.net,3/4/1990,Choir
Carl,Adams,carl@example.net,,Choir;Crew
Carl,Adams,CARL@example.net,,
"""
LARGE_PHOTO = f"BEGIN:VCARD\nFN:Dora\nX-PET:cat\nPHOTO;ENCODING=b:{'AAAA' * 3_000}\nEND:VCARD"
HTML = "Content-Type: text/html\r\n"
PICTURE = "document.querySelector('iframe.mail').contentDocument.querySelector('img')?.naturalWidth === 9"


class WebmailContactTests(WebmailTests):
    """A user who keeps contacts."""

    tables = f"{TABLE}max_size_contact = 10000\n"

    def wait_for_list(self, user: WebmailUser, *names: str, within: str = ".contact-list") -> None:
        """Wait until a list has exactly these groups and contacts."""
        shown = f"[...document.querySelectorAll('{within} bdi')].map((one) => one.textContent).join()"
        user.wait(f"document.querySelector('{within}') && {shown} === {json.dumps(','.join(names))}")

    def type_into(self, user: WebmailUser, selector: str, text: str) -> None:
        """Replace the text of a field."""
        user.wait(f"document.querySelector('{selector}')")
        user.browser.run(TYPE % json.dumps([selector, text]))

    def import_file(self, user: WebmailUser, text: str, preview: str) -> None:
        """Choose a file, and wait for its preview."""
        user.browser.run(CHOOSE_FILE % json.dumps(["club.csv", text]))
        user.wait_for_text(preview)

    @long_test
    async def test_webmail_can_import_and_export_contacts_as_vcard_or_csv(self) -> None:
        def visit(user: WebmailUser) -> None:
            def run(function: str, data: bytes, more: str = "") -> Any:
                return user.browser.run(f"{function}({list(data)}{more})")

            user.browser.run(SET_UP % ", ".join(write_import(f"contacts/{name}.js") for name in MODULES))
            for name, data in FILES_OF_ZOE.items():
                expected = json.loads(json.dumps(ZOE, ensure_ascii=False).lower()) if name == "vCard 4.0" else ZOE
                self.assertEqual(run("summarize", data), [expected], name)
            for write in ("writeVcards", "writeGoogleTable", "writeOutlookTable"):
                written = run("rewrite", GOOGLE.encode(), f", {write}")
                self.assertEqual(run("summarize", written.encode()), [ZOE], write)
                self.assertNotIn('"=a', written, "a spreadsheet would run the note")
            unusual = VCARD_2.replace("BDAY", f'X-PET;KIND="a:b":{"ü" * 90}\nBDAY')
            written = run("rewrite", unusual.encode(), ", writeVcards")
            self.assertLessEqual(max(map(len, written.encode().split(b"\r\n"))), 75)
            for line in (f'X-PET;KIND="a:b":{"ü" * 90}', "PHOTO;ENCODING=b;TYPE=JPEG:/9j/AAAA"):
                self.assertIn(line, written.replace("\r\n ", "").splitlines())

            for headings in OUTLOOK_HEADINGS:
                table = f"Titre|{headings}\n|Zoë|Müller|Chef|1 Quay St|Leeds|+44 1|zoe@example.net|SMTP"
                [zoe] = run("summarize", table.encode())
                self.assertEqual(
                    [zoe[key] for key in ("name", "addresses", "phones", "emails", "notes")],
                    ["Zoë Müller", ["private 1 Quay St", " Leeds"], ["private +44 1"], ["zoe@example.net"], []],
                    headings,
                )
            [ann] = run("summarize", run("rewrite", OLD_VCARD.encode(), ", writeVcards").encode())
            self.assertEqual((ann["addresses"], ann["notes"]), (["work 1 Mill St", "private 1 Quay St"], [r"C:\new"]))

            for data, reason in REFUSED.items():
                self.assertIn(reason, str(self.assertRaises(RuntimeError, run, "read", data)))
            for text, remarks in REMARKED.items():
                found = run("read", text.encode())["remarks"]
                self.assertEqual(",".join(f"{one['kind']} {one['line']}" for one in found), remarks)
            dates = b"Name,Birthday,Pet\nAnn,3/4/1990,cat\nBob,--0229\n"
            self.assertEqual(run("read", dates)["unclearDate"], "3/4/1990")
            self.assertEqual([one["birthday"] for one in run("summarize", dates)], ["1990-03-04", "--02-29"])
            ann = run("summarize", dates + b"Carl,13/4/1990")[0]
            self.assertEqual((ann["birthday"], ann["notes"]), ("1990-04-03", ["Pet: cat"]))
            polish = "Name\nŁukasz".encode("cp1250")
            self.assertEqual(run("summarize", polish, ", { encoding: 'windows-1250' }")[0]["name"], "Łukasz")

        await self.visit(visit)

    @long_test
    async def test_webmail_user_can_import_contacts_and_then_edit_them(self) -> None:
        def visit(user: WebmailUser) -> None:
            user.sign_in()
            user.click("Contacts")
            user.wait_for_text("You have no contacts yet.")
            self.import_contacts(user)
            self.edit_contacts(user)
            self.write_to_contacts(user)

        await self.visit(visit)

    @long_test
    async def test_webmail_shows_remote_pictures_only_if_the_sender_is_allowed_and_dmarc_did_not_fail(self) -> None:
        sender = PictureServer()
        self.addCleanup(sender.close)

        def deliver(subject: str, more: str = "", address: bytes = b"bob@") -> None:
            text = f'<p>News</p><img src="{sender.address}/{subject}" width="40" height="40">'
            self.answers.deliver(make_message(subject, text, more=HTML + more).replace(b"bob@", address))

        def visit(user: WebmailUser) -> None:
            deliver("first")
            deliver("second", address=b"BOB@")
            deliver("other", address=b"carl@")
            deliver("forged", "Authentication-Results: mx.example.org; dmarc=fail\r\n")
            user.sign_in()
            user.open_message("first")
            user.click("Always show pictures from this sender")
            user.wait_for_text("Pictures from this sender are always shown.")
            user.browser.open_tab()
            user.browser.set_screen(1_280, 800)
            user.browser.go(user.url)
            user.open_message("second")
            user.wait(PICTURE)
            for subject in ("other", "forged"):
                user.open_message(subject)
                user.wait_for_text("Pictures from the internet are not shown.")
            self.assertEqual({path for path, _ in sender.asked} - {"/first"}, {"/second"})
            user.click("More")
            user.click("Add sender to contacts")
            user.wait("document.querySelector('[name=emails-k1]').value === 'bob@example.net'")
            user.click("Save")
            self.wait_for_list(user, "Bob")
            user.click("Groups, import and export")
            user.click("Senders whose pictures are shown")
            user.click("Remove bob@example.net")
            user.wait("!document.querySelector('.members li')")
            user.browser.run("location.hash = '#/'")
            user.open_message("second")
            user.wait_for_text("Pictures from the internet are not shown.")

        await self.visit(visit)

    def import_contacts(self, user: WebmailUser) -> None:
        """Import a table twice, and a card whose photo is too large, which is undone."""
        self.import_file(user, CLUB, "The file has 2 new contacts. 1 is already there")
        user.click("Day, month, year")
        user.click("Import")
        user.wait_for_text("2 contacts were imported.")
        user.click("Done")
        self.wait_for_list(user, "Choir", "Crew", "Carl Adams", "Zoë Müller")
        self.import_file(user, CLUB, "The file has 0 new contacts.")
        user.click("Cancel")
        self.import_file(user, LARGE_PHOTO, "The file has 1 new contact.")
        user.click("Import")
        user.wait_for_text("Line 1: the photo is too large")
        self.wait_for_list(user, "Choir", "Crew", "Carl Adams", "Dora", "Zoë Müller")
        user.click("Undo the import")
        self.wait_for_list(user, "Choir", "Crew", "Carl Adams", "Zoë Müller")

    def edit_contacts(self, user: WebmailUser) -> None:
        """Add a contact to a group, change one, delete one and take that back, and export all."""
        user.click("New contact")
        self.type_into(user, "[name=given]", "Bea")
        self.type_into(user, "[name=emails-k1]", "bea@example.net")
        user.browser.run("document.querySelectorAll('.contact-form .choice input')[1].click()")
        user.click("Save")
        user.wait("document.querySelector('.contact-facts').innerText.includes('Crew')")
        self.type_into(user, ".contacts nav input", "mull")
        self.wait_for_list(user, "Zoë Müller")
        user.browser.run("document.querySelector('.contact-list a').click()")
        user.wait_for_text("April 3, 1990")
        user.click("Edit")
        self.type_into(user, "[name=surname]", "Mullins")
        user.click("Save")
        self.wait_for_list(user, "Zoë Mullins")
        user.click("Delete")
        user.wait_for_text("Zoë Mullins was deleted.")
        user.click("Undo")
        user.wait_for_text("April 3, 1990")
        user.click("Choir")
        self.wait_for_list(user, "Carl Adams", "Zoë Mullins", within=".members")
        user.click("Remove Carl Adams")
        self.wait_for_list(user, "Zoë Mullins", within=".members")
        self.type_into(user, "#new-member", "bea")
        user.click("Add Bea")
        self.wait_for_list(user, "Bea", "Zoë Mullins", within=".members")
        user.browser.run(CATCH_DOWNLOAD)
        user.browser.ask("Page.setDownloadBehavior", behavior="deny")
        user.click("Groups, import and export")
        user.click("Export as vCard")
        user.wait("window.saved")
        saved = user.browser.run("window.saved")
        self.assertEqual(saved.count("BEGIN:VCARD"), 3)
        self.assertIn("BDAY:1990-04-03\r\nCATEGORIES:Choir\r\n", saved)

    def write_to_contacts(self, user: WebmailUser) -> None:
        """Write to a group by its page, and complete the name of another one."""

        def wait_for_recipients(*addresses: str) -> None:
            shown = "[...document.querySelectorAll('.chip')].map((one) => one.title).sort().join()"
            user.wait(f"{shown} === {json.dumps(','.join(addresses))}")

        user.click("Send a message")
        wait_for_recipients("bea@example.net", "zoe@example.net")
        self.type_into(user, "#write-to", "adam")
        user.wait("document.querySelector('#people-to').innerText.includes('carl@example.net')")
        self.type_into(user, "#write-to", "cre")
        user.wait("document.querySelector('#people-to').innerText.includes('2 members')")
        user.browser.run(PRESS_ENTER)
        wait_for_recipients("bea@example.net", "carl@example.net", "zoe@example.net")
