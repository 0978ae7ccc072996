"""Decode text files as people's editors save them. Pure.

UTF-8 with or without a byte-order mark, UTF-16 with one ("Unicode" on Windows), every kind of line end. Anything else
is refused with its cause: a wrong guess would change names and passwords without a word.
"""

from __future__ import annotations

import codecs
import re

_MARK = "\ufeff"
_STRAY_MARKS = f"(?m)^{_MARK}+"
_SLIPS = (
    (r"^```", "``` is Markdown's mark around code: take these lines out"),
    (
        r"""^[ \t-]*+(?:["'\w./-]++[^\S\n]*+[:=][ \t-]*+)?(?=[^\S\n\t ])""",
        "a space that only looks like one, as web pages have them: type it anew",
    ),
    (r"^[^#=\n]*=\s*[\u2018-\u201f]", "quotation marks as in a book: use straight ones"),
)


def decode(data: bytes) -> str:
    r"""Return the text of a file, its lines ended by ``\n``. Raises ValueError, which says what to do.

    Byte-order marks are removed wherever a line begins: files that were joined on Windows have them in the middle.
    """
    text = _text(data)
    if "\r" in text:
        text = text.replace("\r\n", "\n").replace("\r", "\n")
    return re.sub(_STRAY_MARKS, "", text) if _MARK in text else text


def likely_mistake(text: str) -> tuple[int, str] | None:
    """Return the line of a likely typing error and its remedy, or None.

    Ask this when a text cannot be read: web pages and word processors replace spaces and quotation marks.
    """
    for pattern, remedy in _SLIPS:
        if match := re.search(pattern, text, re.MULTILINE):
            return text.count("\n", 0, match.end()) + 1, remedy
    return None


def _text(data: bytes) -> str:
    if data.startswith((codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE)):
        try:
            return data.decode("utf-16")
        except UnicodeDecodeError as error:
            raise ValueError("it begins as UTF-16 and does not go on so: save it as UTF-8") from error
    if b"\0" in data[:4]:
        raise ValueError("this is no UTF-8 text, but UTF-16, UTF-32 or no text at all: save it as UTF-8")
    try:
        return data.decode()
    except UnicodeDecodeError as error:
        line = data.count(b"\n", 0, error.start) + 1
        raise ValueError(f"line {line} is no UTF-8 text (byte 0x{data[error.start]:02x}): save it as UTF-8") from error
