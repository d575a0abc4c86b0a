"""Translates Gmail's own labels, which Google Takeout writes in the language of the account.

Google publishes no list of them. The names come from Gmail's pages and IMAP folders, and from exports that users have
described in public. Slashes separate the variants of different versions and countries.
"""

import csv
import re
import unicodedata
from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from typing import Final

import attrs

from sora.core.mailbox.flags import DRAFT, FLAGGED, SEEN
from sora.core.mailbox.names import INBOX

ARCHIVE: Final = "\\Archive"
MEANINGS: Final = (
    *("inbox", "sent", "drafts", "spam", "trash", "archived"),
    *("unread", "starred", "ignored", "category"),
)
"""The meanings of Gmail's own labels: the columns of the table. `Opened`, `Important` and chats are ignored."""
_MAILBOXES: Final = {
    "inbox": INBOX,
    "sent": "\\Sent",
    "drafts": "\\Drafts",
    "spam": "\\Junk",
    "trash": "\\Trash",
    "archived": ARCHIVE,
}
_LANGUAGES: Final = """
en: Inbox | Sent/Sent Mail | Drafts/Draft | Spam | Trash/Bin | Archived | Unread | Starred | Opened/Important/Chat/Chats | Category
ar: البريد الوارد/الوارد | المرسلة/البريد المرسل/المرسل/بريد مرسل | المسودات/مسودات | غير مرغوب فيه/الرسائل غير المرغوب فيها/بريد غير مرغوب فيه | المهملات/سلة المهملات | مؤرشفة/مؤرشف/الرسائل المؤرشفة | غير مقروءة/غير مقروء | مميزة بنجمة/مميّزة بنجمة/المميزة بنجمة | مفتوحة/مفتوح/تم فتحها/مهمة/مهم/هام | الفئة/فئة
bg: Входящи/Входяща поща | Изпратени | Чернови | Спам | Кошче | Архивирани/Архивирано | Непрочетени/Непрочетено | Със звезда | Отворени/Отворено/Важни/Важно | Категория
ca: Safata d'entrada/Rebuts | Enviats/Correu enviat | Esborranys | Correu brossa | Paperera | Arxivats/Arxivat | No llegits/Sense llegir/No llegit | Destacats | Oberts/Obert/Importants/Important | Categoria
cs: Doručené/Doručená pošta | Odeslané/Odesláno/Odeslaná pošta | Koncepty | Spam | Koš | Archivováno/Archivované/Archivovaná | Nepřečtené/Nepřečteno/Nepřečtená | S hvězdičkou | Otevřené/Otevřeno/Otevřená/Důležité | Kategorie
da: Indbakke | Sendt/Sendte/Sendte mails | Kladder | Spam | Papirkurv | Arkiveret/Arkiverede | Ulæst/Ulæste | Stjernemarkeret/Stjernemarkerede | Åbnet/Åbnede/Vigtigt/Vigtig/Vigtige | Kategori
de: Posteingang | Gesendet/Gesendete Nachrichten | Entwürfe/Entwurf | Spam | Papierkorb | Archiviert | Ungelesen | Markiert/Mit Stern | Geöffnet/Wichtig | Kategorie
el: Εισερχόμενα | Απεσταλμένα/Σταλμένα | Πρόχειρα | Ανεπιθύμητα/Ανεπιθύμητη αλληλογραφία | Κάδος απορριμμάτων/Κάδος | Αρχειοθετημένα/Αρχειοθέτηση/Αρχειοθετήθηκε | Μη αναγνωσμένα/Μη αναγνωσμένο | Με αστέρι | Ανοιγμένα/Ανοιχτά/Άνοιξε/Σημαντικά | Κατηγορία
es: Recibidos/Bandeja de entrada | Enviados/Enviado | Borradores/Borrador | Spam/Correo no deseado | Papelera | Archivados/Archivado | No leídos/No leído/No leidos | Destacados/Destacado | Abiertos/Abierto/Importantes/Importante | Categoría
et: Postkast/Sisendkaust | Saadetud/Saadetud kirjad | Mustandid | Rämpspost | Prügikast | Arhiivitud/Arhiveeritud | Lugemata | Tärniga/Tärniga märgitud | Avatud/Tähtis/Oluline | Kategooria
fa: صندوق ورودی/صندوق دریافت | ارسال‌شده/ارسال شده/نامه‌های ارسال‌شده | پیش‌نویس‌ها/پیش نویس ها | هرزنامه | زباله‌دان/حذف‌شده‌ها | بایگانی‌شده/بایگانی شده | خوانده‌نشده/خوانده نشده | ستاره‌دار | بازشده/باز شده/مهم | دسته
fi: Postilaatikko/Saapuneet | Lähetetyt | Luonnokset | Roskaposti | Roskakori | Arkistoitu/Arkistoidut | Lukemattomat/Lukematta/Lukematon | Tähdellä merkityt/Tähdelliset | Avattu/Avatut/Tärkeät/Tärkeä | Luokka
fr: Boîte de réception | Messages envoyés/Envoyés/Envoyé/Mails envoyés | Brouillons/Brouillon | Spam/Indésirables | Corbeille | Messages archivés/Archivés/Archivé | Non lus/Non lu | Favoris/Suivis/Messages suivis | Ouvert/Ouverts/Important/Importants | Catégorie
he: דואר נכנס/תיבת דואר נכנס | דואר יוצא/נשלח/פריטים שנשלחו | טיוטות | ספאם/דואר זבל | אשפה | בארכיון/הועבר לארכיון/הועברו לארכיון | לא נקרא/לא נקראו | מסומן בכוכב/מסומנים בכוכב | נפתח/נפתחו/חשוב | קטגוריה
hi: इनबॉक्स | भेजे गए/भेजा गया/भेजी गई मेल | ड्राफ़्ट | स्पैम | ट्रैश/कचरा | संग्रहीत/संग्रहित | नहीं पढ़ा गया/अपठित/बिना पढ़े | तारांकित | खोला गया/खोले गए/महत्वपूर्ण | श्रेणी
hr: Pristigla pošta/Ulazna pošta | Poslano/Poslana pošta | Skice | Neželjena pošta | Otpad | Arhivirano/Arhivirana | Nepročitano/Nepročitana | Sa zvjezdicom/Označeno zvjezdicom | Otvoreno/Otvorena/Važno | Kategorija
hu: Beérkező levelek/Beérkezett üzenetek | Elküldött/Elküldött levelek/Elküldött üzenetek | Piszkozatok | Spam | Kuka | Archivált/Archiválva | Olvasatlan | Csillagozott/Csillaggal megjelölt | Megnyitott/Megnyitva/Fontos | Kategória
id: Kotak Masuk | Terkirim/Surat Terkirim | Draf | Spam | Sampah/Tong Sampah | Diarsipkan | Belum dibaca | Berbintang | Dibuka/Penting | Kategori
it: Posta in arrivo | Inviati/Posta inviata/Inviata | Bozze | Spam | Cestino | Archiviati/Archiviata/Archiviato | Da leggere/Non letti/Non letto | Speciali/Speciale | Aperti/Aperto/Aperta/Importanti/Importante | Categoria
ja: 受信トレイ | 送信済み/送信済みメール | 下書き | 迷惑メール | ゴミ箱 | アーカイブ済み/アーカイブ | 未読 | スター付き | 開封済み/開封/重要 | カテゴリ
ko: 받은편지함 | 보낸편지함 | 임시보관함 | 스팸함/스팸 | 휴지통 | 보관처리됨/보관됨/보관 처리됨 | 읽지 않음/읽지않음/읽지 않은 메일 | 별표편지함/별표 | 열림/열어봄/개봉함/중요편지함/중요 | 카테고리
lt: Gautieji/Gauti | Išsiųsti/Išsiųsti laiškai/Išsiųsta | Juodraščiai | Šlamštas | Šiukšlinė/Šiukšliadėžė | Suarchyvuota/Archyvuota/Suarchyvuoti | Neskaityta/Neskaityti | Pažymėta žvaigždute | Atidaryta/Atidaryti/Svarbu/Svarbūs | Kategorija
lv: Iesūtne | Nosūtītie/Nosūtīts/Nosūtītās vēstules | Melnraksti | Mēstules/Surogātpasts | Atkritne/Miskaste | Arhivēts/Arhivētie | Nelasīts/Nelasītie/Nelasīti | Ar zvaigznīti | Atvērts/Atvērtie/Atvērti/Svarīgi/Svarīgs | Kategorija
ms: Peti Masuk | Dihantar/Mel Dihantar | Draf | Spam | Sampah/Tong Sampah | Diarkibkan | Belum dibaca | Berbintang | Dibuka/Penting | Kategori
nl: Postvak IN/Inbox | Verzonden/Verzonden berichten/Verzonden items | Concepten | Spam | Prullenbak | Gearchiveerd | Ongelezen | Met ster | Geopend/Belangrijk | Categorie
no: Innboks | Sendt/Sendte/Sendt e-post | Utkast | Søppelpost/Spam | Papirkurv/Søppelbøtte | Arkivert/Arkiverte | Ulest/Uleste | Stjernemerket/Med stjerne | Åpnet/Åpnede/Viktig/Viktige | Kategori
pl: Odebrane | Wysłane | Wersje robocze/Robocze | Spam | Kosz | Zarchiwizowane/Zarchiwizowano | Nieprzeczytane | Oznaczone gwiazdką/Z gwiazdką | Otwarte/Otworzone/Ważne | Kategoria
pt: Caixa de entrada/Entrada/A receber | Enviados/Enviado/E-mails enviados/Correio enviado | Rascunhos | Spam | Lixeira/Lixo/Reciclagem | Arquivados/Arquivado/Arquivadas | Não lidos/Não lido/Não lidas/Não lida | Com estrela/Marcado com estrela/Marcadas com estrela | Abertos/Aberto/Abertas/Aberta/Importante/Importantes | Categoria
ro: Mesaje primite/Primite/Căsuța de intrare | Trimise/Mesaje trimise | Mesaje nefinalizate/Ciorne/Schițe | Spam | Coș de gunoi/Coșul de gunoi | Arhivate/Arhivat | Necitite/Necitit | Cu stea/Marcate cu stea | Deschise/Deschis/Importante/Important | Categorie
ru: Входящие | Отправленные | Черновики | Спам | Корзина | Архив/Архивные/Архивировано/В архиве/Архивированные | Непрочитанные/Непрочитано | Помеченные/Отмеченные/Со звездочкой | Открытые/Открыто/Прочитанные/Важное/Важные | Категория
sk: Doručené/Doručená pošta | Odoslané/Odoslaná pošta | Koncepty | Spam | Kôš | Archivované | Neprečítané | S hviezdičkou | Otvorené/Dôležité | Kategória
sl: Prejeto | Poslano/Poslana pošta | Osnutki | Vsiljena pošta/Neželena pošta | Koš/Smetnjak | Arhivirano | Neprebrano | Z zvezdico | Odprto/Pomembno | Kategorija
sr: Пријемно сандуче/Примљене | Послато/Послате/Послата пошта | Недовршене/Недовршено | Непожељно/Непожељне | Отпад | Архивирано/Архивиране | Непрочитано/Непрочитане | Са звездицом | Отворено/Отворене/Важно | Категорија
sv: Inkorg/Inkorgen | Skickat/Skickade/Skickade mejl | Utkast | Skräppost | Papperskorgen/Papperskorg | Arkiverat/Arkiverade/Arkiverad | Oläst/Olästa | Stjärnmärkt/Stjärnmärkta | Öppnat/Öppnade/Öppnad/Viktigt/Viktiga | Kategori
th: กล่องจดหมาย | ส่งแล้ว/จดหมายที่ส่งแล้ว/จดหมายที่ส่ง | ร่างจดหมาย/จดหมายร่าง | จดหมายขยะ/สแปม | ถังขยะ | เก็บแล้ว/ที่เก็บถาวร/เก็บถาวรแล้ว | ยังไม่ได้อ่าน/ยังไม่อ่าน | ติดดาว/ที่ติดดาว | เปิดแล้ว/สำคัญ | หมวดหมู่
tr: Gelen Kutusu | Gönderilmiş Postalar/Gönderilmiş/Gönderilenler | Taslaklar | Spam | Çöp Kutusu | Arşivlenmiş/Arşivlendi/Arşivlenen | Okunmamış/Okunmadı | Yıldızlı | Açıldı/Açılmış/Açılan/Önemli | Kategori
uk: Вхідні | Надіслані/Відправлені | Чернетки | Спам | Кошик | Архівовані/Заархівовані/Архівовано/В архіві | Непрочитані/Непрочитано | Із зірочкою/Позначені зірочкою | Відкриті/Відкрито/Важливі/Важливо | Категорія
vi: Hộp thư đến | Đã gửi/Thư đã gửi | Thư nháp/Bản nháp | Thư rác | Thùng rác | Đã lưu trữ/Lưu trữ | Chưa đọc | Có gắn dấu sao/Có gắn sao | Đã mở/Quan trọng | Danh mục
zh: 收件箱/收件匣 | 已发送/已发邮件/寄件備份/已傳送郵件 | 草稿/草稿箱/草稿匣 | 垃圾邮件/垃圾郵件 | 已删除邮件/已删除/垃圾桶/垃圾箱 | 已归档/归档/已封存/封存 | 未读/未读邮件/未讀/未讀取 | 已加星标/已加星號/星標/星标 | 已打开/已打開/已開啟/已开启/重要/重要邮件/重要郵件 | 类别/分类/類別/分類
"""  # noqa: E501


def _normalize_label(label: str) -> str:
    """Return a label in the form in which labels are compared, independent of case and Unicode composition."""
    text = unicodedata.normalize("NFKC", label).casefold().replace("\u200c", " ").replace("\u0307", "")
    return " ".join(text.translate({ord("ş"): "ș", ord("ţ"): "ț", ord("’"): "'"}).split())


def _read_table() -> dict[str, dict[str, str]]:
    """Return the meanings of each label by language."""
    meanings: dict[str, dict[str, str]] = {}
    for line in _LANGUAGES.strip().splitlines():
        language, _, columns = line.partition(": ")
        for meaning, names in zip(MEANINGS, columns.split(" | "), strict=True):
            for name in names.split("/"):
                meanings.setdefault(_normalize_label(name), {})[language] = meaning
    return meanings


_MEANINGS_BY_LABEL: Final = _read_table()
_WEIGHTS: Final = dict.fromkeys(MEANINGS, 2) | {"inbox": 4, "unread": 3, "sent": 3, "trash": 1}
"""How much a label says about the language. A wrong guess of the trash would do most harm."""
_CATEGORY_START: Final = re.compile(
    "|".join(rf"{re.escape(name)}(?!\w)" for name, one in _MEANINGS_BY_LABEL.items() if "category" in one.values())
)
"""Matches the beginning of labels such as `Category Updates`."""


@attrs.frozen
class LabelMeaning:
    """The flags and mailboxes that the labels of a message stand for."""

    flags: int
    mailboxes: tuple[str, ...]
    r"""Names of mailboxes, or special uses such as `\Sent`."""
    has_gmail_label: bool
    """Whether at least one label is Gmail's own."""


def split_labels(text: str) -> list[str]:
    """Return the labels of a header field, which is a line of CSV."""
    try:
        row = next(csv.reader([text], skipinitialspace=True), [])
    except csv.Error:
        row = text.split(",")
    return [label.strip() for label in row if label.strip()]


def make_label_meanings(pairs: Iterable[tuple[str, str]]) -> dict[str, str]:
    """Return the meanings by normalized label, for `interpret_labels`. Each meaning is one of `MEANINGS`."""
    return {_normalize_label(label): meaning for label, meaning in pairs}


def _find_meanings(labels: Sequence[str]) -> list[str | None]:
    """Return the meanings of a message's labels in the one language that fits them best.

    A user's own label may be Gmail's in another language: the firm KUKA is the trash in Hungarian.
    """
    readings, weights = [], Counter({"en": 0})
    for label in labels:
        category = _CATEGORY_START.match(plain := _normalize_label(label))
        readings.append(reading := _MEANINGS_BY_LABEL.get(category[0] if category else plain, {}))
        # Gmail does not write its own labels in capitals.
        weights.update({code: _WEIGHTS[meaning] - label.isupper() for code, meaning in reading.items()})
    language = weights.most_common(1)[0][0]
    # A label that Google has not translated is English.
    return [one.get(language) or (None if one.get("en") == "trash" else one.get("en")) for one in readings]


def interpret_labels(labels: Sequence[str], own: Mapping[str, str]) -> LabelMeaning:
    """Return the mailboxes and flags for the labels of a message.

    `own` has the meanings of further labels, from `make_label_meanings`.
    """
    bits = SEEN
    mailboxes = []
    has_gmail_label = False
    for label, usual_meaning in zip(labels, _find_meanings(labels), strict=True):
        meaning = own.get(_normalize_label(label)) or usual_meaning
        has_gmail_label |= meaning is not None
        if meaning is None:
            mailboxes.append(label)
        elif meaning in _MAILBOXES:
            mailboxes.append(_MAILBOXES[meaning])
        elif meaning == "unread":
            bits &= ~SEEN
        elif meaning == "starred":
            bits |= FLAGGED
    if "\\Drafts" in mailboxes:
        bits |= DRAFT
    others = [name for name in mailboxes if name != ARCHIVE]
    return LabelMeaning(bits, tuple(dict.fromkeys(others)) or (ARCHIVE,), has_gmail_label)
