"""Check and quote every text of a user on its way into HAProxy's files. Nothing else writes such a text there.

Each function returns what may stand in the configuration, or raises ``Unfit``. Between single quotes HAProxy obeys
nothing but the next quote and the end of the line; formats also obey ``%``, and arguments of fetches a backslash.

Source: HAProxy's configuration manual, 2.2 "Quoting and escaping".
"""

from __future__ import annotations

import re
import warnings
from functools import lru_cache
from urllib.parse import quote, unquote

from orchestr8.addresses import parse_address, parse_network

_CHARS_MAX = 4096
_SHOWN_CHARS = 60
_CONTROL = re.compile("[\x00-\x1f\x7f\ud800-\udfff]")
_TOKEN = re.compile(r"[A-Za-z0-9!#$%&'*+.^_`|~-]{1,256}")
_HOST = re.compile(r"(\*\.)?[a-z0-9_-]{1,63}(\.[a-z0-9_-]{1,63}){0,126}")
_HOST_CHARS_MAX = 253
_FRAMING = ("content-length", "transfer-encoding")
_IN_PATHS = "/%:@!$&'()*+,;="
_PLAIN = re.compile("[!-~]*")
# A costlier hash would let one site hold up all others: HAProxy computes it for each request.
_PASSWORD_HASH = re.compile(
    r"\$2[aby]\$(0[4-9]|10)\$[./A-Za-z0-9]{53}|\$[156]\$[./A-Za-z0-9]{1,16}\$[./A-Za-z0-9]{22,86}"
)
_ESCAPE = r"\\[dDwWsS -/:-@\[-`{-~]"
# The parts of expressions that PCRE2, which HAProxy has, is known to take wherever Python's ``re`` does.
_REGEX_PART = re.compile(
    rf"{_ESCAPE}|\\[bB]|\[(?!([:.=])(?:\\.|[^\]])*\1\])\^?+(?:{_ESCAPE}|[^\\\[\]])+\]"
    r"|\(\?(?:[:=!]|i[:)]|P<[A-Za-z]\w{0,30}>)|\((?!\?)|\{(?P<least>\d{1,4})(?:,(?P<most>\d{0,4}))?\}|[^\\\[({]"
)
_GROUPS_MAX = 50
_REGEX_STEPS = "(*LIMIT_MATCH=100000)"  # an expression that backtracks without end does not match


class Unfit(ValueError):
    """Says why a text cannot be given to HAProxy."""

    def __init__(self, text: object, why: str) -> None:
        shown = ascii(text)
        super().__init__(f"{shown if len(shown) <= _SHOWN_CHARS else shown[:_SHOWN_CHARS] + '...'} {why}")


def word(text: str) -> str:
    """Quote a text that HAProxy takes as it is."""
    if not text or len(text) > _CHARS_MAX:
        raise Unfit(text, f"must have 1 to {_CHARS_MAX} characters")
    return _quoted(text)


def literal(text: str) -> str:
    """Quote a text for a place where HAProxy expects a format."""
    return word(text).replace("%", "%%") if text else "%[str()]"


def token(text: str) -> str:
    """Quote the name of a method or cookie."""
    if not _TOKEN.fullmatch(text):
        raise Unfit(text, "is not a name that HTTP allows")
    return _quoted(text)


def changed_header(name: str) -> str:
    if name.lower() in _FRAMING:
        raise Unfit(name, "says where a message ends, and cannot be changed")
    return token(name)


def fetch(function: str, name: str, rest: str = ")") -> str:
    """Quote a fetch of the header or parameter ``name``; ``function`` and ``rest`` are ours."""
    token(name)
    return _quoted(function + "(" + name.replace("'", "\\'") + rest)


def cookie_attribute(name: str, value: str) -> str:
    if ";" in value:
        raise Unfit(value, "must have no semicolon")
    return word(f"{name}={value}")


def is_host(text: str) -> bool:
    return len(text) <= _HOST_CHARS_MAX and _HOST.fullmatch(text) is not None


def host(text: str) -> str:
    """Return the name of one host, which needs no quotes anywhere."""
    if not is_host(text.lower()) or text.startswith("*"):
        raise Unfit(text, "is not the name of a host")
    return text.lower()


def scheme(text: str) -> str:
    if text not in ("http", "https"):
        raise Unfit(text, "is neither http nor https")
    return text


def number(value: int, least: int, most: int) -> int:
    if not least <= value <= most:
        raise Unfit(value, f"must be between {least} and {most}")
    return value


def endpoint(address: str, port: int) -> str:
    try:
        parsed = parse_address(address)
    except ValueError:
        raise Unfit(address, "is not an IP address") from None
    if parsed.is_unspecified:  # HAProxy would dial the address that the client has dialled
        raise Unfit(address, "is not the address of a host")
    return f"ipv{parsed.version}@{parsed}:{number(port, 1, 65535)}"


def network(text: str) -> str:
    try:
        return str(parse_network(text, strict=False))
    except ValueError:
        raise Unfit(text, "is not a network such as 10.0.0.0/8") from None


def password_hash(text: str) -> str:
    if not _PASSWORD_HASH.fullmatch(text):
        raise Unfit("a password's hash", "must be bcrypt of a cost up to 10 (htpasswd -B), SHA-256 or SHA-512 crypt")
    return _quoted(text)


def decoded_path(text: str) -> str:
    """Return a path as requests' paths are compared with it, not yet quoted."""
    if not text.startswith("/"):
        raise Unfit(text, "must begin with /")
    decoded = unquote(text, errors="surrogateescape")
    word(decoded)
    return decoded


def is_map_key(text: str) -> bool:
    """Tell whether a text can stand in a map, which knows no quotes."""
    return _PLAIN.fullmatch(text) is not None


def new_path(text: str, *, groups: bool = False, rest: str = "") -> str:
    """Quote what replaces a path. ``groups``: $1 to $9 stand for those of the match. ``rest`` is ours."""
    word(text)
    if not text.startswith("/"):
        raise Unfit(text, "must begin with /")
    encoded = quote(text, safe=_IN_PATHS).replace("%", "%%")
    return _quoted((re.sub(r"\$([1-9])", r"\\\1", encoded) if groups else encoded) + rest)


@lru_cache(maxsize=_CHARS_MAX)
def regex(text: str) -> str:
    """Quote an expression that is to match a whole text."""
    word(text)
    position, size = 0, len(text)
    while position < len(text):
        part = _REGEX_PART.match(text, position) if text.isascii() else None
        if part is None:
            raise Unfit(text, f"is an expression that the proxy does not take, from character {position + 1} on")
        if part["least"] and text[position - 1 : position] == ")":  # PCRE2 writes a repeated group out
            size *= max(int(part["least"]), int(part["most"] or 0)) + 1
        position = part.end()
    if size > _CHARS_MAX or text.count("(") > _GROUPS_MAX:
        raise Unfit(text, "is too large an expression")
    try:
        with warnings.catch_warnings(action="ignore"):
            re.compile(text)
    except re.error as error:
        raise Unfit(text, f"is not a regular expression: {error.msg}") from None
    return _quoted(f"{_REGEX_STEPS}^(?s:{text})\\z")


def origin(text: str) -> str:
    """Quote an expression for an origin in which ``*`` stands for any part of the host."""
    word(text)
    return regex("(?i)" + (".+" if text == "*" else "[^/]+".join(re.escape(part) for part in text.split("*"))))


def _quoted(text: str) -> str:
    if _CONTROL.search(text):
        raise Unfit(text, "must have no control character")
    return "'" + text.replace("'", "'\\''") + "'"
