"""A unique marker for each kind of secret, so that a search can tell which one has leaked."""

from __future__ import annotations

import base64
import hashlib
from collections.abc import Iterator, Mapping

MARKERS: dict[str, str] = {}


def marker(kind: str) -> str:
    return MARKERS.setdefault(kind, "m" + hashlib.sha256(kind.encode()).hexdigest()[:23])


def find_secrets(secrets: Mapping[str, str], text: str) -> list[str]:
    """Return the kinds of the secrets that the text contains, in plain text, hexadecimal or base64."""
    return [kind for kind, value in secrets.items() if any(each in text for each in spellings(value))]


def spellings(value: str) -> Iterator[str]:
    yield from (value, value.encode().hex())
    for offset in range(3):  # base64 depends on the position, and the characters at both ends on the neighbours
        encoded = base64.b64encode(bytes(offset) + value.encode()).decode()
        yield encoded[4:-4]
