"""A bounded list of a volume's files with a remark on each, such as the files that a restore left out. Pure."""

from __future__ import annotations

import msgspec

NOTES_MAX = 100
_NOTES_SHOWN = 3
_TEXT_CHARS_MAX = 120


class FileNote(msgspec.Struct, frozen=True):
    """``path`` is relative to the volume, in the form that ``printable`` returns."""

    path: str
    reason: str


class FileNotes(msgspec.Struct, frozen=True, omit_defaults=True):
    """``count`` notes, of which ``examples`` holds the first. It is false if there are none."""

    count: int = 0
    examples: tuple[FileNote, ...] = ()

    def __bool__(self) -> bool:
        return self.count > 0

    def __add__(self, other: FileNotes) -> FileNotes:
        return FileNotes(self.count + other.count, (*self.examples, *other.examples)[:NOTES_MAX])

    def adding(self, path: str, reason: str) -> FileNotes:
        return self + FileNotes(1, (FileNote(printable(path), printable(reason)),))

    def first(self, limit: int = _NOTES_SHOWN) -> FileNotes:
        return FileNotes(self.count, self.examples[:limit])

    def describe(self, limit: int = _NOTES_SHOWN) -> str:
        """Return a phrase such as ``run/a.sock (socket), null (device file) and 2 more``."""
        shown = self.examples[:limit]
        rest = f" and {self.count - len(shown)} more" if self.count > len(shown) else ""
        return ", ".join(f"{each.path} ({each.reason})" for each in shown) + rest


class ArchiveNotes(msgspec.Struct, frozen=True, kw_only=True, rename="camel"):
    """The files that an archive lacks, and those that were rewritten while it was read from the live files."""

    left_out: FileNotes = FileNotes()
    changed: FileNotes = FileNotes()


def printable(text: str) -> str:
    """Shorten a name that a pod chose, and replace its control characters and invalid bytes with question marks."""
    if len(text) > _TEXT_CHARS_MAX:
        text = f"{text[: _TEXT_CHARS_MAX // 2 - 3]}...{text[-_TEXT_CHARS_MAX // 2 :]}"
    return "".join(each if each.isprintable() and each != "\ufffd" else "?" for each in text)
