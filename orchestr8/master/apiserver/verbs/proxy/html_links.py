"""Rewrite the links in a pod's HTML as it streams through the proxy, so that clients can follow them. Pure.

Memory use is small, because only an incomplete opening tag is buffered.
"""

from __future__ import annotations

import re
from collections.abc import Callable

_TAG_BYTES = 8 * 1024  # a longer tag, and the data after it, is passed through unchanged

# Attributes that contain a URL (HTML, "Index of attributes", plus legacy ones that browsers still support).
_URL_ATTRIBUTES = {
    b"a": (b"href",),
    b"applet": (b"codebase",),
    b"area": (b"href",),
    b"audio": (b"src",),
    b"base": (b"href",),
    b"blockquote": (b"cite",),
    b"body": (b"background",),
    b"button": (b"formaction",),
    b"del": (b"cite",),
    b"embed": (b"src",),
    b"form": (b"action",),
    b"frame": (b"src", b"longdesc"),
    b"html": (b"manifest",),
    b"iframe": (b"src", b"longdesc"),
    b"img": (b"src", b"longdesc", b"usemap"),
    b"input": (b"src", b"formaction", b"usemap"),
    b"ins": (b"cite",),
    b"link": (b"href",),
    b"object": (b"data", b"codebase", b"classid", b"usemap"),
    b"q": (b"cite",),
    b"script": (b"src",),
    b"source": (b"src",),
    b"track": (b"src",),
    b"video": (b"src", b"poster"),
}
_TEXT_ELEMENTS = (b"iframe", b"script", b"style", b"textarea", b"title")  # their content is not markup
_ELEMENT_NAMES = b"|".join(sorted({*_URL_ATTRIBUTES, *_TEXT_ELEMENTS}))

# All quantifiers are possessive, so that no page can cause backtracking.
_NEXT = re.compile(
    rb"<(?:(?P<comment>!--)|(?P<name>" + _ELEMENT_NAMES + rb")(?=[\s/>])|[!a-z-]{0,10}+\Z)", re.IGNORECASE
)
_TAG = re.compile(rb"""<(?:[^>"']++|"[^"]*+"|'[^']*+')*+>""")
_ATTRIBUTE = re.compile(rb"""(?<=[\s"'/])([^\s"'<>/=]++)(\s*+=\s*+)("[^"]*+"|'[^']*+'|[^\s"'>]++)""")
_END_OF_COMMENT = re.compile(rb"-->")
_ENDS = {name: re.compile(rb"</" + name, re.IGNORECASE) for name in _TEXT_ELEMENTS}
_END_BYTES = max(len(name) for name in _TEXT_ELEMENTS) + 1  # the longest possible partial end tag


class HtmlLinkRewriter:
    """Rewriter for one page. ``rewrite_url`` converts a pod URL into the URL for clients."""

    def __init__(self, rewrite_url: Callable[[str], str]) -> None:
        self._rewrite_url = rewrite_url
        self._incomplete_tag = b""
        self._end: re.Pattern[bytes] | None = None  # terminator of the current comment or text element, if any

    def feed(self, chunk: bytes) -> bytes:
        """Return as much of the page as can be rewritten so far."""
        data, position, output = self._incomplete_tag + chunk, 0, []
        while position < len(data):
            if self._end is not None:
                end = self._end.search(data, position)
                stop = end.start() if end is not None else max(position, len(data) - _END_BYTES)
                output.append(data[position:stop])
                position = stop
                if end is None:
                    break
                self._end = None
            match = _NEXT.search(data, position)
            output.append(data[position : match.start() if match is not None else len(data)])
            if match is None:
                position = len(data)
                break
            position = match.start()
            if match["comment"]:
                self._end = _END_OF_COMMENT
                continue
            tag = _TAG.match(data, position) if match["name"] else None
            if tag is None:
                if len(data) - position > _TAG_BYTES:
                    output.append(data[position:])
                    position = len(data)
                break
            name = match["name"].lower()
            output.append(self._rewrite_tag(name, tag[0]))
            position = tag.end()
            self._end = _ENDS.get(name)
        self._incomplete_tag = data[position:]
        return b"".join(output)

    def finish(self) -> bytes:
        """Return the buffered remainder at the end of the page."""
        rest, self._incomplete_tag = self._incomplete_tag, b""
        return rest

    def _rewrite_tag(self, name: bytes, tag: bytes) -> bytes:
        addresses = _URL_ATTRIBUTES.get(name, ())

        def rewrite(match: re.Match[bytes]) -> bytes:
            attribute, equals, value = match.groups()
            if attribute.lower() not in addresses:
                return match[0]
            quote = value[:1] if value[:1] in (b'"', b"'") else b""
            address = value[len(quote) : len(value) - len(quote)].decode("latin-1")
            return attribute + equals + quote + self._rewrite_url(address).encode("latin-1") + quote

        return _ATTRIBUTE.sub(rewrite, tag) if addresses else tag
