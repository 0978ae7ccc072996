"""Tests that a master whose state diverges at the same index is detected, stops and resyncs."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.cluster.raft.masters import masters, wait_for
from tests.cluster.raft.strain import plant, state_of

_INDEX = 1_000


def test_diverged_master_resyncs_to_the_majority_state(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("O8_TEST_AUDIT_SOON_SECONDS", "1")
    with masters(tmp_path) as cluster:
        for name, objects in (("m1", 50), ("m2", 50), ("m3", 51)):  # valid files, but m3 has a different state
            plant(cluster.directory / name / "raft", name, cluster.members, state_of("ConfigMap", objects), _INDEX)
        cluster.start()
        diverged = cluster.running["m3"]
        log = cluster.directory / "m3" / "stderr.log"
        wait_for(lambda: diverged.lives > 1)
        assert "the state of m3 differs from the majority's" in log.read_text()

        def agree() -> bool:
            answers = [master.ask("names") for master in cluster.running.values()]
            return len({(answer["digest"], len(answer["names"])) for answer in answers}) == 1

        wait_for(agree)
        assert len(diverged.ask("names")["names"]) == 50
        wait_for(lambda: "m3" in cluster.leader().ask("status")["voters"])
        wait_for(lambda: cluster.leader().ask("status")["audit"] is not None)
