"""Reads messages from files in batches, with their flags and arrival times. Everything here blocks."""

from collections.abc import Generator, Iterator, Mapping, Sequence
from datetime import datetime
from typing import Final

import attrs

from sora.mail.storing.batches import split_batches
from sora.mail.storing.described_body import DescribedBody, describe_body
from sora.migration.mail_files import header_notes, mbox
from sora.migration.mail_files.header_notes import MessageWithNotes
from sora.migration.mail_files.sources import ImportSources, MailFile, MailFileKind, SkippedFile
from sora.migration.mail_files.streams import READ_ERRORS
from sora.migration.maildir.reading import convert_to_crlf

_PLIST_MAX: Final = 1_048_576
"""The largest property list, in octets, that Apple Mail adds to a message."""
_ATTACHMENTS_MISSING: Final = (
    "its attachments lie in other files, and are missing: export the mailbox from Apple Mail to have them"
)


@attrs.frozen
class FileMessage:
    """A message that was read from a file."""

    where: str
    mailbox: str
    """The mailbox that the file stands for."""
    content: MessageWithNotes
    internal_date: datetime
    is_named_by_folder: bool = False
    """As in `MailFile`."""


@attrs.frozen
class UnreadableFilePart:
    """A file, or a part of one, that could not be read."""

    where: str
    reason: str
    is_message: bool = False
    """Whether the part is exactly one message. Others may have any number."""
    may_have_mail: bool = True


class MailFiles:
    """The messages in all files of an import."""

    def __init__(self, sources: ImportSources, *, size_max: int, labels: Mapping[str, str]) -> None:
        self._sources = sources
        self._size_max = size_max
        self._labels = labels

    def iterate_batches(self) -> Generator[list[FileMessage | UnreadableFilePart], None, None]:
        """Yield batches of messages, in the order of the files."""
        yield from split_batches(
            self._iterate_messages(), lambda part: len(part.content.raw) if isinstance(part, FileMessage) else 0
        )

    def _iterate_messages(self) -> Iterator[FileMessage | UnreadableFilePart]:
        for source in self._sources.iterate_files():
            if isinstance(source, SkippedFile):
                yield UnreadableFilePart(source.where, source.reason, may_have_mail=source.may_have_mail)
                continue
            read = {
                MailFileKind.MBOX: self._read_mbox,
                MailFileKind.EMLX: self._read_emlx,
                MailFileKind.MESSAGE: self._read_message,
            }[source.kind]
            try:
                yield from read(source)
            except READ_ERRORS as error:
                yield UnreadableFilePart(source.where, f"it cannot be read any further: {error}")

    def _read_mbox(self, source: MailFile) -> Iterator[FileMessage | UnreadableFilePart]:
        for number, (separator, raw) in enumerate(mbox.iterate_messages(source.file, self._size_max), 1):
            location = f"{source.where}, message {number}"
            yield from self._make_message(source, location, raw, separator.date, delivered=separator.who != b"-")

    def _read_message(self, source: MailFile) -> Iterator[FileMessage | UnreadableFilePart]:
        data = source.file.read(self._size_max + 1)
        yield from self._make_message(source, source.where, data if len(data) <= self._size_max else None)

    def _read_emlx(self, source: MailFile) -> Iterator[FileMessage | UnreadableFilePart]:
        data = source.file.read(self._size_max + _PLIST_MAX + 1)
        annotated_message, arrived = header_notes.read_emlx(data)
        if len(annotated_message.raw) > self._size_max:
            yield self._make_too_large(source.where)
            return
        if not annotated_message.raw.strip():
            yield UnreadableFilePart(source.where, "it is empty", is_message=True)
            return
        if source.where.lower().endswith(".partial.emlx"):
            yield UnreadableFilePart(source.where, _ATTACHMENTS_MISSING)
        arrived = arrived or header_notes.find_arrival(
            annotated_message.raw, b"", delivered=False, otherwise=source.changed
        )
        yield FileMessage(
            source.where,
            source.mailbox,
            attrs.evolve(annotated_message, raw=convert_to_crlf(annotated_message.raw)),
            arrived,
        )

    def _make_message(
        self, source: MailFile, where: str, raw: bytes | None, date: bytes = b"", *, delivered: bool = False
    ) -> Iterator[FileMessage | UnreadableFilePart]:
        if raw is None:
            yield self._make_too_large(where)
        elif not raw.strip():
            yield UnreadableFilePart(where, "it is empty", is_message=True)
        elif (annotated_message := header_notes.read_notes(raw, self._labels)) is not None:
            arrived = header_notes.find_arrival(
                annotated_message.raw, date, delivered=delivered, otherwise=source.changed
            )
            yield FileMessage(
                where,
                source.mailbox,
                attrs.evolve(annotated_message, raw=convert_to_crlf(annotated_message.raw)),
                arrived,
                source.is_named_by_folder,
            )

    def _make_too_large(self, where: str) -> UnreadableFilePart:
        return UnreadableFilePart(
            where, f"it has more than {self._size_max} octets, the limit (--message-max)", is_message=True
        )


def examine_all(messages: Sequence[bytes]) -> list[DescribedBody]:
    """Parse messages. This function is called in other processes."""
    return [describe_body(raw) for raw in messages]
