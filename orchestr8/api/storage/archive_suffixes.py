"""The blocks that a master may append to the download of a volume's archive, after the HTTP status has been sent.

If the download fails, the master appends the reason and then aborts the response, so that a client which ignores the
reason still sees an error. If the client asks for notes, they follow the complete archive, and are not part of it.
"""

from __future__ import annotations

import msgspec

from orchestr8.api.storage.file_notes import ArchiveNotes

FAILURE_BYTES, NOTES_BYTES = 1_024, 65_536
_FAILURE_MARK, _NOTES_MARK = b"orchestr8 volume failed\n", b"orchestr8 volume notes\n"
_NOTED_FILES = 20


def encode_failure(reason: str) -> bytes:
    return (_FAILURE_MARK + reason.encode(errors="replace"))[:FAILURE_BYTES].ljust(FAILURE_BYTES, b"\0")


def decode_failure(last_bytes: bytes) -> str:
    """Return the reason in the last ``FAILURE_BYTES`` of a download, or "" if there is none."""
    if not last_bytes.startswith(_FAILURE_MARK):
        return ""
    return last_bytes.removeprefix(_FAILURE_MARK).rstrip(b"\0").decode(errors="replace")


def encode_notes(notes: ArchiveNotes) -> bytes:
    short = ArchiveNotes(left_out=notes.left_out.first(_NOTED_FILES), changed=notes.changed.first(_NOTED_FILES))
    return (_NOTES_MARK + msgspec.json.encode(short)).ljust(NOTES_BYTES, b"\0")


def decode_notes(last_bytes: bytes) -> ArchiveNotes | None:
    """Return the notes in the last ``NOTES_BYTES`` of a download, or None if it has none."""
    try:
        if last_bytes.startswith(_NOTES_MARK):
            return msgspec.json.decode(last_bytes.removeprefix(_NOTES_MARK).rstrip(b"\0"), type=ArchiveNotes)
    except msgspec.DecodeError:
        pass  # a file in the archive looks like notes
    return None
