"""A helper that waits for pods to be removed."""

from __future__ import annotations

from tests.cluster.api import until
from tests.cluster.space import Space


def gone(here: Space, *names: str) -> None:
    """Wait until these pods no longer exist."""

    def left() -> set[str]:
        return {each["metadata"]["name"] for each in here.objects("Pod")} & set(names)

    until(f"{', '.join(names)} are gone", left, holds=lambda remaining: not remaining)
