"""Validate and quote user input for HAProxy's files. All user input in those files passes through this module.

Each function returns text that is safe in the configuration, or raises ``InvalidProxyValue``. Inside single quotes
HAProxy interprets only the closing quote and the end of the line. Log formats also interpret ``%``, and fetch arguments
also interpret a backslash.

Source: HAProxy's configuration manual, 2.2 "Quoting and escaping".
"""

from __future__ import annotations

import re
import warnings
from collections.abc import Iterator
from functools import lru_cache
from itertools import islice, takewhile
from typing import Any
from urllib.parse import quote, unquote

from orchestr8.util.addresses import parse_address, parse_network

_CHARS_MAX = 4096
_SHOWN_CHARS = 60
_CONTROL = re.compile("[\x00-\x1f\x7f\ud800-\udfff]")
_TOKEN = re.compile(r"[A-Za-z0-9!#$%&'*+.^_`|~-]{1,256}")
_HOST = re.compile(r"(\*\.)?[a-z0-9_-]{1,63}(\.[a-z0-9_-]{1,63}){0,126}")
_HOST_CHARS_MAX = 253
_FRAMING = ("content-length", "transfer-encoding")
_PATH_SAFE_CHARS = "/%:@!$&'()*+,;="
_PLAIN = re.compile("[!-~]*")
# HAProxy computes the hash on every request, so a more expensive one would let one site stall all others.
_PASSWORD_HASH = re.compile(
    r"\$2[aby]\$(0[4-9]|10)\$[./A-Za-z0-9]{53}|\$[156]\$[./A-Za-z0-9]{1,16}\$[./A-Za-z0-9]{22,86}"
    r"|\$apr1\$[!-#%-~]{0,8}\$[./A-Za-z0-9]{22}|\{SHA\}[+/A-Za-z0-9]{27}="
)
_ESCAPE = r"\\[dDwWsS -/:-@\[-`{-~]"
# The regex constructs that HAProxy's PCRE2 is known to accept wherever Python's ``re`` does.
_REGEX_PART = re.compile(
    rf"{_ESCAPE}|\\[bB]|\[(?!([:.=])(?:[^\]]|(?<=\\)\])*\1\])\^?+(?:{_ESCAPE}|[^\\\[\]])+\]"
    r"|\(\?(?:[:=!]|i[:)]|P<[A-Za-z]\w{0,30}>)|\((?!\?)|\{(?P<least>\d{1,4})(?:,(?P<most>\d{0,4}))?\}|[^\\\[({]"
)
_GROUPS_MAX = 50
_VARIABLE = re.compile(r"\$(?:\{(\w+)\}|(\w*))", re.ASCII)
_VARIABLE_FETCHES = {
    "request_uri": "pathq",
    "escaped_request_uri": "pathq,url_enc",
    "request_method": "method",
    "uri": "path",
    "args": "query",
    "query_string": "query",
    "host": "req.fhdr(host),field(1,:),lower",
    "scheme": "req.hdr(x-forwarded-proto)",
    "pass_access_scheme": "req.hdr(x-forwarded-proto)",
    "best_http_host": "req.fhdr(host)",
    "remote_addr": "src",
    "binary_remote_addr": "src",
}
_NAMED_VARIABLE_FETCHES = {"http": "req.fhdr", "cookie": "req.cook", "arg": "url_param"}
_REGEX_STEPS = 100_000
_PREFIX_CHARS_MAX = 64


class InvalidProxyValue(ValueError):
    """A value cannot be used in the HAProxy configuration."""

    def __init__(self, text: object, reason: str) -> None:
        shown = ascii(text)
        super().__init__(f"{shown if len(shown) <= _SHOWN_CHARS else shown[:_SHOWN_CHARS] + '...'} {reason}")


def word(text: str) -> str:
    """Quote text that HAProxy uses verbatim."""
    if not text or len(text) > _CHARS_MAX:
        raise InvalidProxyValue(text, f"must have 1 to {_CHARS_MAX} characters")
    return _quoted(text)


def literal(text: str) -> str:
    """Quote text for a position where HAProxy expects a log format."""
    return word(text).replace("%", "%%") if text else "%[str()]"


def template(text: str) -> str:
    """Quote text with nginx variables, such as $host, as a log format."""
    word(text)
    return _quoted(_VARIABLE.sub(lambda found: f"%[{_variable_fetch(found[1] or found[2])}]", text.replace("%", "%%")))


def _variable_fetch(variable: str) -> str:
    kind, _, name = variable.partition("_")
    if name and kind in _NAMED_VARIABLE_FETCHES:
        return f"{_NAMED_VARIABLE_FETCHES[kind]}({name.replace('_', '-') if kind == 'http' else name})"
    if variable not in _VARIABLE_FETCHES:
        raise InvalidProxyValue(f"${variable}", "is not a supported variable")
    return _VARIABLE_FETCHES[variable]


def token(text: str) -> str:
    """Quote the name of a method or cookie."""
    if not _TOKEN.fullmatch(text):
        raise InvalidProxyValue(text, "is not a valid HTTP token")
    return _quoted(text)


def changed_header(name: str) -> str:
    if name.lower() in _FRAMING:
        raise InvalidProxyValue(name, "determines the message framing and cannot be changed")
    return token(name)


def fetch(function: str, name: str, rest: str = ")") -> str:
    """Quote a fetch of the header or parameter ``name``. ``function`` and ``rest`` must not be user input."""
    token(name)
    return _quoted(function + "(" + name.replace("'", "\\'") + rest)


def cookie_attribute(name: str, value: str) -> str:
    if ";" in value:
        raise InvalidProxyValue(value, "must not contain a semicolon")
    return word(f"{name}={value}")


def is_host(text: str) -> bool:
    return len(text) <= _HOST_CHARS_MAX and _HOST.fullmatch(text) is not None


def host(text: str) -> str:
    """Validate and return a hostname, which is safe without quotes."""
    if not is_host(text.lower()) or text.startswith("*"):
        raise InvalidProxyValue(text, "is not a valid hostname")
    return text.lower()


def scheme(text: str) -> str:
    if text not in ("http", "https"):
        raise InvalidProxyValue(text, "is neither http nor https")
    return text


def number(value: int, minimum: int, maximum: int) -> int:
    if not minimum <= value <= maximum:
        raise InvalidProxyValue(value, f"must be between {minimum} and {maximum}")
    return value


def ip_address(address: str) -> str:
    try:
        parsed = parse_address(address)
    except ValueError:
        raise InvalidProxyValue(address, "is not an IP address") from None
    if parsed.is_unspecified:  # HAProxy would connect to the client's original destination
        raise InvalidProxyValue(address, "is not a host address")
    return str(parsed)


def endpoint(address: str, port: int) -> str:
    text = ip_address(address)
    return f"ipv{6 if ':' in text else 4}@{text}:{number(port, 1, 65535)}"


def network(text: str) -> str:
    try:
        return str(parse_network(text, strict=False))
    except ValueError:
        raise InvalidProxyValue(text, "is not a CIDR such as 10.0.0.0/8") from None


def password_hash(text: str) -> str:
    if not _PASSWORD_HASH.fullmatch(text):
        raise InvalidProxyValue(
            "the password hash",
            "must come from htpasswd with the default format, -B (with a cost of at most 10), -2, -5 or -s",
        )
    return _quoted(text)


def decoded_path(text: str) -> str:
    """Return the decoded, unquoted path that request paths are compared with."""
    if not text.startswith("/"):
        raise InvalidProxyValue(text, "must start with /")
    decoded = unquote(text, errors="surrogateescape")
    word(decoded)
    return decoded


def is_map_key(text: str) -> bool:
    """Return whether the text can be a map key. Maps do not support quoting."""
    return _PLAIN.fullmatch(text) is not None


def new_path(text: str, *, groups: bool = False, rest: str = "") -> str:
    """Quote a replacement path. With ``groups``, $1 to $9 are capture groups. ``rest`` must not be user input."""
    word(text)
    if not text.startswith("/"):
        raise InvalidProxyValue(text, "must start with /")
    encoded = quote(text, safe=_PATH_SAFE_CHARS).replace("%", "%%")
    return _quoted((re.sub(r"\$([1-9])", r"\\\1", encoded) if groups else encoded) + rest)


def regex(text: str, limit: tuple[int, int] | None = None, *, or_anything: bool = False) -> str:
    """Quote a regular expression, anchored to match the whole text. ``regex_budget.py`` chooses the ``limit``.

    A text that exceeds the length or steps in ``limit`` does not match. With ``or_anything``, every other text does.
    """
    _parse_regex(text)
    steps, guard = (limit[1], f"(?!(?s:.{{{limit[0] + 1}}}))") if limit else (_REGEX_STEPS, "")
    return _quoted(f"(*LIMIT_MATCH={steps})^{guard}(?:(?s:{text})\\z{'|' * or_anything})")


def regex_prefix(text: str) -> str:
    """Return lowercase text with which every match of a regular expression begins, or "" if it is invalid."""
    try:
        return _parse_regex(text)
    except InvalidProxyValue:
        return ""


@lru_cache(maxsize=_CHARS_MAX)
def _parse_regex(text: str) -> str:
    """Validate a regular expression, and return its literal prefix."""
    word(text)
    position, size = 0, len(text)
    while position < len(text):
        part = _REGEX_PART.match(text, position) if text.isascii() else None
        if part is None:
            raise InvalidProxyValue(
                text, f"uses regular expression syntax that the proxy does not support, at character {position + 1}"
            )
        if part["least"] and text[position - 1 : position] == ")":  # PCRE2 expands a repeated group
            size *= max(int(part["least"]), int(part["most"] or 0)) + 1
        position = part.end()
    if size > _CHARS_MAX or text.count("(") > _GROUPS_MAX:
        raise InvalidProxyValue(text, "is too large a regular expression")
    try:
        with warnings.catch_warnings(action="ignore"):
            # Only parse it: compiling takes ten times as long for case-insensitive character classes.
            parsed = re._parser.parse(text)  # type: ignore[attr-defined]
    except re.error as error:
        raise InvalidProxyValue(text, f"is not a valid regular expression: {error.msg}") from None
    return "".join(islice(takewhile(bool, _literals(parsed)), _PREFIX_CHARS_MAX)).lower()


def _literals(parsed: Any) -> Iterator[str]:
    """Yield each literal character of a parsed expression, and "" for any other part except an anchor."""
    for kind, value in parsed:
        if kind.name == "SUBPATTERN":
            yield from _literals(value[-1])
        elif kind.name != "AT":
            yield chr(value) if kind.name == "LITERAL" else ""


def origin(text: str) -> str:
    """Return an unquoted regular expression for an origin in which ``*`` matches any part of the host."""
    word(text)
    return "(?i)" + (".+" if text == "*" else "[^/]+".join(re.escape(part) for part in text.split("*")))


def _quoted(text: str) -> str:
    if _CONTROL.search(text):
        raise InvalidProxyValue(text, "must not contain control characters")
    return "'" + text.replace("'", "'\\''") + "'"
