"""Parse the canary annotations of ingress-nginx. Pure.

A canary Ingress owns no host or path. It receives a part of the requests of an ordinary Ingress in its own namespace,
whose annotations also apply to that part.
"""

from __future__ import annotations

from orchestr8.api.network.ingress import Ingress
from orchestr8.master.ingress.classic.annotation_reader import PREFIX, AnnotationReader
from orchestr8.master.ingress.routes.model import Canary, ValueMatch

_WEIGHT_TOTAL = 100


def is_canary(ingress: Ingress) -> bool:
    """Return whether the Ingress is a canary. A misspelled "true" counts, so that it cannot take over a path."""
    return ingress.metadata.annotations.get(f"{PREFIX}canary", "").strip().lower() not in ("", "false", "f", "0")


def read_canary(reader: AnnotationReader, ingress: Ingress) -> Canary | None:
    """Return the canary's selection of requests, without a backend, or None for an ordinary Ingress."""
    reader.text("canary")
    if not is_canary(ingress):
        for name in [each for each in reader.unread if each.startswith("canary-")]:
            reader.text(name)
            reader.ignore(name, f'{PREFIX}canary is not "true"')
        return None
    header, value, pattern = (reader.text(f"canary-by-header{suffix}") for suffix in ("", "-value", "-pattern"))
    always = never = None
    if header and pattern and not value:
        always = ValueMatch(name=header, value=f".*(?:{pattern}).*", regex=True)
    elif header:
        always = ValueMatch(name=header, value=value or "always")
        never = None if value else ValueMatch(name=header, value="never")
    return Canary(
        always=always,
        never=never,
        cookie=reader.text("canary-by-cookie"),
        weight=reader.number("canary-weight") or 0,
        weight_total=reader.number("canary-weight-total") or _WEIGHT_TOTAL,
    )
