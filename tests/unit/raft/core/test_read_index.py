"""Tests of which voters a leader probes to confirm a read."""

from __future__ import annotations

from orchestr8.raft.core.read_index import ReadIndex


class Reads:
    def __init__(self, *voters: str) -> None:
        self.index = ReadIndex()
        self.index.voters = voters
        self.served: list[int | None] = []
        self.probes: dict[str, dict] = {}

    def read(self, now: float) -> list[str]:
        self.index.wait(self.served.append)
        return self.asked(now)

    def asked(self, now: float) -> list[str]:
        probes = dict(self.index.next_probes(1, 7, now))
        self.probes |= probes
        return list(probes)

    def answer(self, *peers: str) -> None:
        for peer in peers:
            self.index.receive_answer(peer, self.probes[peer])


def test_frequent_reads_probe_the_last_majority_and_all_once_a_second() -> None:
    reads = Reads("a", "b", "c", "d")
    assert reads.read(0.0) == ["a", "b", "c", "d"]
    reads.answer("d", "b", "a")
    assert reads.read(0.1) == ["b", "d"]
    reads.answer("b")
    assert reads.served == [7], "one of four is no majority, and answers to the round before do not count"
    reads.answer("a", "d")
    assert reads.served == [7, 7]
    assert reads.read(1.0) == ["a", "b", "c", "d"]


def test_other_voters_are_probed_when_the_last_majority_is_late() -> None:
    reads = Reads("a", "b")
    reads.read(0.0)
    reads.answer("a")
    assert reads.read(0.1) == ["a"]
    late = reads.index.next_wake()
    assert (reads.asked(0.101), reads.asked(late)) == ([], ["b"])
    reads.answer("b")
    assert reads.served == [7, 7]
    assert reads.read(0.2) == ["b"]


def test_all_voters_are_probed_when_the_last_majority_no_longer_votes() -> None:
    reads = Reads("a", "b")
    reads.read(0.0)
    reads.answer("a")
    reads.index.voters = ("b", "c")
    assert reads.read(0.1) == ["b", "c"]
