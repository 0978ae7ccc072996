"""The key under which nodes keep the disk usage of a claim. Pure."""

from __future__ import annotations

_KIND = "/PersistentVolumeClaim/"


def claim_key(namespace_uid: str, claim: str) -> str:
    """The key outlives the claim's volume, so its graph continues after a restore. A new namespace gets new keys."""
    return f"{namespace_uid}{_KIND}{claim}"


def is_claim_key(key: str) -> bool:
    return _KIND in key
