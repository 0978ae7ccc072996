"""Reject JSON that would take too long to decode. Pure.

Decoders create lists and maps without releasing the GIL, so even in a thread they would block the event loop.
"""

from __future__ import annotations

from orchestr8 import limits
from orchestr8.master.apiserver.messages import too_large

_NEITHER_QUOTE_NOR_OPENING = bytes(set(range(256)) - set(b'"[{'))


def check_json_size(json: bytes) -> None:
    """Raise HttpError 413 if the text has more than JSON_CONTAINERS lists and maps."""
    if len(json) <= limits.JSON_CONTAINERS or json.count(b"[") + json.count(b"{") <= limits.JSON_CONTAINERS:
        return
    marks = json.replace(rb"\\", b"").replace(rb"\"", b"").translate(None, _NEITHER_QUOTE_NOR_OPENING)
    outside_strings = marks.replace(b'""', b"").split(b'"')[::2]
    if sum(map(len, outside_strings)) > limits.JSON_CONTAINERS:
        raise too_large(f"the body exceeds the limit of {limits.JSON_CONTAINERS} JSON lists and maps: send less data")
