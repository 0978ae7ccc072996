"""Decodes text files in the encodings that common editors use. Pure.

UTF-8 with or without a byte-order mark, UTF-16 with one ("Unicode" on Windows), and all line endings are accepted.
Anything else is rejected with the reason, because a wrong guess would silently change names and passwords.
"""

from __future__ import annotations

import codecs
import re

_BOM = "\ufeff"
_STRAY_BOMS = f"(?m)^{_BOM}+"
_COMMON_MISTAKES = (
    (r"^```", "``` is a Markdown code fence: remove these lines"),
    (
        r"""^[ \t-]*+(?:["'\w./-]++[^\S\n]*+[:=][ \t-]*+)?(?=[^\S\n\t ])""",
        "a non-breaking or other special space, as copied from web pages: retype it",
    ),
    (r"^[^#=\n]*=\s*[\u2018-\u201f]", "curly quotation marks: use straight ones"),
)


def decode(data: bytes) -> str:
    r"""Return the text of a file with ``\n`` line endings. Raises ValueError with a suggested fix.

    Byte-order marks are removed at the start of every line, because files that were concatenated on Windows have them
    in the middle.
    """
    text = _decode_bytes(data)
    if "\r" in text:
        text = text.replace("\r\n", "\n").replace("\r", "\n")
    return re.sub(_STRAY_BOMS, "", text) if _BOM in text else text


def likely_mistake(text: str) -> tuple[int, str] | None:
    """Return the line number of a likely copy-and-paste error and its fix, or None.

    Call this when a text cannot be parsed: web pages and word processors replace spaces and quotation marks.
    """
    for pattern, remedy in _COMMON_MISTAKES:
        if match := re.search(pattern, text, re.MULTILINE):
            return text.count("\n", 0, match.end()) + 1, remedy
    return None


def _decode_bytes(data: bytes) -> str:
    if data.startswith((codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE)):
        try:
            return data.decode("utf-16")
        except UnicodeDecodeError as error:
            raise ValueError(
                "it starts with a UTF-16 byte-order mark but is not valid UTF-16: save it as UTF-8"
            ) from error
    if b"\0" in data[:4]:
        raise ValueError("this is UTF-16, UTF-32 or binary data, not UTF-8 text: save it as UTF-8")
    try:
        return data.decode()
    except UnicodeDecodeError as error:
        line = data.count(b"\n", 0, error.start) + 1
        raise ValueError(
            f"line {line} is not valid UTF-8 (byte 0x{data[error.start]:02x}): save it as UTF-8"
        ) from error
