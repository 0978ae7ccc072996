"""Decodes text files in the encodings that common editors use. Pure.

UTF-8 with or without a byte-order mark, UTF-16 with one ("Unicode" on Windows), and all line endings are accepted.
Anything else is rejected with the reason, because a wrong guess would silently change names and passwords.
"""

from __future__ import annotations

import re

import webencodings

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
    try:
        text: str = webencodings.decode(data, webencodings.UTF8, errors="strict")[0]
    except UnicodeDecodeError as error:
        line = error.object[: error.start].decode(error.encoding).count("\n") + 1
        encoding, byte = error.encoding.upper().removesuffix("-LE").removesuffix("-BE"), error.object[error.start]
        raise ValueError(f"line {line} is not valid {encoding} (byte 0x{byte:02x}): save it as UTF-8") from error
    if "\0" in text[:4]:  # NUL is valid UTF-8, but no text starts with it
        raise ValueError("this is UTF-16, UTF-32 or binary data, not UTF-8 text: save it as UTF-8")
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
