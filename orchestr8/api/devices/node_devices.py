"""Names for the nodes' own devices in dynamic allocation: the driver, the classes and the individual devices.

A node offers units of extended resources, each with an ID. Masters and workers derive the same names from them.
"""

from __future__ import annotations

import hashlib
import re
from functools import lru_cache

from orchestr8.api.validation import syntax

DRIVER = "devices.orchestr8.io"  # its pools are named after their nodes
_LABEL_CHARS = 63
_ATTRIBUTE_BYTES = 64
_DIGEST_CHARS = 8


@lru_cache(8_192)
def device_name(resource: str, unit_id: str) -> str:
    """Return the name of a unit in its node's pool: ``fuse-0-1a2b3c4d`` for ``/dev/fuse#0`` of ``example.com/fuse``."""
    short_resource, short_id = resource.rpartition("/")[2], unit_id.rpartition("/")[2]
    words = short_id if short_id.startswith(short_resource) else f"{short_resource}-{short_id}"
    return _label(words, f"{resource}={unit_id}")


def class_name(resource: str) -> str:
    """Return the name of the DeviceClass of a resource: ``gpu.nvidia.com`` for ``nvidia.com/gpu``."""
    domain, _, name = resource.partition("/")
    plain = f"{name}.{domain}"
    return _label(plain, resource) if syntax.label(name) or syntax.subdomain(plain) else plain


def attribute_text(text: str) -> str:
    """Shorten a string to fit an attribute. A long string becomes its hash followed by its tail."""
    encoded = text.encode()
    if len(encoded) <= _ATTRIBUTE_BYTES:
        return text
    return f"{_digest(text)}~{encoded[_DIGEST_CHARS + 1 - _ATTRIBUTE_BYTES :].decode(errors='ignore')}"


def _label(words: str, identity: str) -> str:
    plain = re.sub("[^a-z0-9]+", "-", words.lower())[: _LABEL_CHARS - _DIGEST_CHARS - 1].strip("-")
    return f"{plain or 'device'}-{_digest(identity)}"


def _digest(text: str) -> str:
    return hashlib.sha256(text.encode()).hexdigest()[:_DIGEST_CHARS]
