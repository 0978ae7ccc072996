"""Definitions of the store workloads reported on the benchmarks page. Pure."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass

WRITERS = (1, 16, 128, 1_000)
VALUE_BYTES = (256, 1_024)
KEYS = 1_000  # all workloads use the same keys, so that neither store grows during the run
WATCHERS = 1_000


@dataclass(frozen=True)
class Cell:
    """A workload of ``clients`` concurrent clients with one request in flight each and ``reads`` reads in 10."""

    clients: int
    value_bytes: int = 256
    reads: int = 0
    watchers: int = 0
    on_disk: bool = False

    @property
    def name(self) -> str:
        what = f"{self.clients} writer{'s' if self.clients > 1 else ''}"
        if self.reads:
            what = f"{self.clients} clients, {self.reads}0 % reads"
        if self.watchers:
            what += f", {self.watchers:,} watchers"
        suffix = ", on disk" if self.on_disk else ""
        return f"{what}, {'1 KiB' if self.value_bytes == 1_024 else f'{self.value_bytes} B'}{suffix}"


def writes() -> list[Cell]:
    return [Cell(writers, size) for size in VALUE_BYTES for writers in WRITERS]


def on_disk() -> list[Cell]:
    """Return the workloads that measure the write overhead of encryption at rest."""
    return [Cell(1, 1_024, on_disk=True), Cell(128, 1_024, on_disk=True)]


def mixes() -> list[Cell]:
    return [Cell(128, reads=9), Cell(16, watchers=WATCHERS)]


def interleaved(systems: Sequence[str], rounds: int) -> list[Sequence[str]]:
    """Return the order of the systems in each round, alternating so that neither always gets a warmer disk."""
    return [systems if number % 2 == 0 else tuple(reversed(systems)) for number in range(rounds)]
