"""Builders of the counts and requests that a proxy reports."""

from __future__ import annotations

import uuid

from orchestr8.api.network.site_traffic import BOUNDS_SECONDS


def counts(requests: int, errors: int = 0, *, seconds: float = 0.01) -> list[int]:
    """Return a row in which all requests are in the bucket that ends at ``seconds``."""
    return [requests, errors, *(requests if bound == seconds else 0 for bound in BOUNDS_SECONDS), 0]


def line(site: str, minute: int, row: list[int]) -> bytes:
    return f"{60 * minute} {site} {' '.join(map(str, row))}\n".encode()


def request_line(
    path: str, *, site: str = "default/a.lab/web", at: int = 0, status: int = 200, duration: int = 1, weight: int = 1
) -> bytes:
    """Return a line of the request log, for a namespace whose UID is its name after "uid-"."""
    uid, id_ = f"uid-{site.partition('/')[0]}", uuid.UUID(int=at)
    return f"{uid} {site} {at} {duration} {status} {weight} {id_} GET {path}\n".encode()
