"""Helpers that test_bounds.py shares with other tests."""

from __future__ import annotations

from tests.cluster.api import until
from tests.cluster.space import Space


def gone(here: Space, *names: str) -> None:
    """Waits until these pods are."""

    def left() -> set[str]:
        return {each["metadata"]["name"] for each in here.objects("Pod")} & set(names)

    until(f"{', '.join(names)} are gone", left, holds=lambda remaining: not remaining)
