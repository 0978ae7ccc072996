"""Decode base64 as Go and Kubernetes do, accepting the line breaks that the `base64` command writes."""

from __future__ import annotations

import base64
from typing import Any

_WITHOUT_LINE_ENDS = str.maketrans("", "", "\r\n")


def strip_line_breaks(value: Any) -> Any:
    """Remove line breaks from a string. Return other values unchanged, so that validation can report them."""
    return value.translate(_WITHOUT_LINE_ENDS) if isinstance(value, str) else value


def decode(text: str) -> bytes:
    """Decode base64 that may contain line breaks. Raises ValueError."""
    return base64.b64decode(strip_line_breaks(text), validate=True)
