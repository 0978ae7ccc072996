"""Tests that duplicated, delayed and reordered messages, and retried requests, have no effect."""

from __future__ import annotations

from pathlib import Path

from tests.cluster.raft.masters import masters, wait_for


def test_repeated_replayed_and_reordered_messages_change_nothing(tmp_path: Path) -> None:
    acknowledged: dict[str, int] = {}
    with masters(tmp_path, seed="19") as cluster:
        cluster.start()
        leader = cluster.leader()
        for master in cluster.running.values():
            details = {"writers": 4, "seconds": 600, "bytes": 200, "prefix": master.name}
            master.order("load", tell=True, **details)
        wait_for(lambda: all(len(each.acks) >= 150 for each in cluster.running.values()), 60)
        (gone,) = cluster.kill(leader.name)
        rest = list(cluster.running.values())
        before = [len(each.acks) for each in rest]
        wait_for(lambda: all(len(each.acks) >= count + 150 for each, count in zip(rest, before, strict=True)), 60)
        # The number of frames per write depends on batching, so the load continues until every fault is frequent.
        kinds = ("repeated", "replayed", "swapped")
        wait_for(lambda: all(each.ask("mischief").get(kind, 0) > 10 for each in rest for kind in kinds))
        for master in [gone, *cluster.kill()]:
            acknowledged.update({ack["ack"]: ack["revision"] for ack in master.acks})
        cluster.start()
        cluster.leader()
        cluster.assert_kept(acknowledged)


def test_retried_request_gets_the_same_result_from_any_master(tmp_path: Path) -> None:
    with masters(tmp_path) as cluster:
        cluster.start()
        leader = cluster.leader()
        for master in cluster.running.values():  # concurrently
            master.order("put", request="r-1", name="one")
        answers = [master.answer()["revision"] for master in cluster.running.values()]
        cluster.kill(leader.name)
        cluster.leader()
        answers += [master.ask("put", request="r-1", name="one")["revision"] for master in cluster.running.values()]
        cluster.start(leader.name)
        answers.append(cluster.running[leader.name].ask("put", request="r-1", name="one")["revision"])
        assert len(set(answers)) == 1
        cluster.assert_kept({"one": answers[0]})
