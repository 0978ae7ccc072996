"""Tests of damaged files of real masters: torn, flipped and zeroed tails, earlier corruption and lost files.

An interrupted final write is truncated, and the master catches up. After any other damage, the master may have
forgotten its votes and acknowledgements. It then rejoins as a new member with a fresh copy, or refuses to start if it
is the only master.
"""

from __future__ import annotations

import shutil
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest
import structlog
import trio

from orchestr8.errors import ConfigError, CorruptState
from orchestr8.raft.files import journal, snapshot
from orchestr8.raft.files.disk import DirectoryDisk
from orchestr8.raft.files.recovery import IDENTITY, RecoveredMaster, recover
from orchestr8.raft.membership import members
from orchestr8.util.trees import remove_tree
from tests.cluster.raft.masters import Masters, masters, wait_for

_CUT = "truncated an interrupted write at the end of the journal"
_FOUNDERS = {name: f"127.0.0.{number}:7443" for number, name in enumerate(("m1", "m2", "m3"), start=1)}


@pytest.fixture(scope="module")
def written(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """Return the Raft directory of a master that was killed under load. Its last block is one small write."""
    directory = tmp_path_factory.mktemp("written")
    with masters(directory) as cluster:
        cluster.start()
        leader = cluster.leader()
        leader.order("load", tell=True, writers=4, seconds=600, bytes=200, prefix="a")
        wait_for(lambda: len(leader.acks) >= 200)
        cluster.kill()
        cluster.start()
        cluster.held()
        cluster.wait_durable()  # otherwise a lagging m1 would store the last write in one block with earlier ones
        cluster.leader().ask("put", request="last", name="last")
        cluster.wait_durable()
        cluster.kill()
    return directory / "m1" / "raft"


def _recover(directory: Path) -> tuple[RecoveredMaster, list[str]]:
    """Recover the directory as a starting master does, and return the result and the log messages."""

    async def start() -> RecoveredMaster:
        async with DirectoryDisk(directory) as disk:
            return await recover(disk, "m1", members.founding_members(_FOUNDERS))

    with structlog.testing.capture_logs() as logs:
        recovered = trio.run(start)
    return recovered, [line["event"] for line in logs]


Harm = Callable[[bytes, int], bytes]


def _torn(content: bytes, place: int) -> bytes:
    return content[:place]


def _flipped(content: bytes, place: int) -> bytes:
    return content[:place] + bytes([content[place] ^ 1]) + content[place + 1 :]


def _zeroed(content: bytes, place: int) -> bytes:
    return content[:place] + bytes(len(content) - place)


@pytest.mark.parametrize("harm", [_torn, _flipped, _zeroed])
def test_damage_to_the_last_record_truncates_only_that_record(written: Path, tmp_path: Path, harm: Harm) -> None:
    directory = shutil.copytree(written, tmp_path / "raft")
    file = max(directory.glob(f"{journal.PREFIX}*"))
    content = file.read_bytes()
    file.write_bytes(content[:-1])
    whole, _ = _recover(directory)
    begin = file.stat().st_size  # recovery truncated the file to the start of the last record
    assert 0 < len(content) - begin < 2_000, "the last record is not the small write that it should be"
    for place in range(begin, len(content)):
        harmed = harm(content, place)
        if harmed == content:
            continue
        file.write_bytes(harmed)
        recovered, logged = _recover(directory)
        assert recovered.journal.last_index == whole.journal.last_index
        assert file.read_bytes() == content[:begin]
        assert logged == ([_CUT] if len(harmed) > begin else [])


def test_damage_before_the_last_record_is_never_truncated(written: Path, tmp_path: Path) -> None:
    directory = shutil.copytree(written, tmp_path / "raft")
    file = max(directory.glob(f"{journal.PREFIX}*"))
    content = file.read_bytes()
    file.write_bytes(content[:-1])
    _recover(directory)
    begin = file.stat().st_size
    for place in range(begin - 300, begin):
        file.write_bytes(_flipped(content, place))
        with pytest.raises(CorruptState, match=file.name):
            _recover(directory)
    assert file.read_bytes() == _flipped(content, begin - 1), "recovery changed the damaged file"


def test_damaged_snapshot_is_rejected(written: Path, tmp_path: Path) -> None:
    directory = shutil.copytree(written, tmp_path / "raft")
    name = _write_snapshot(directory)
    file = directory / name
    content = file.read_bytes()
    _recover(directory)
    for harm in (_torn, _flipped):
        for place in [*range(64), *range(len(content) - 300, len(content))]:
            file.write_bytes(harm(content, place))
            with pytest.raises(CorruptState, match=name):
                _recover(directory)
    file.write_bytes(content)
    (directory / f"{name}.new").write_bytes(content[: len(content) // 2])  # a half-written next snapshot
    _recover(directory)
    assert not (directory / f"{name}.new").exists()


def test_damaged_identity_file_is_rejected(written: Path, tmp_path: Path) -> None:
    directory = shutil.copytree(written, tmp_path / "raft")
    content = (directory / IDENTITY).read_bytes()
    for harm in (_torn, _flipped, _zeroed):
        for place in range(len(content) - 1):  # the trailing newline does not matter
            (directory / IDENTITY).write_bytes(harm(content, place))
            with pytest.raises((ConfigError, CorruptState)):
                _recover(directory)


def _write_snapshot(directory: Path) -> str:
    """Write a snapshot of the state that results from replaying the journal."""
    recovered, _ = _recover(directory)
    log = recovered.journal
    for place in range(log.base_index + 1, log.last_index + 1):
        command = log[place - log.base_index][0]
        if command[:1] == b"\0":
            recovered.state.apply(command[1:])
    term = log.term_at(log.last_index)
    assert term is not None
    head = snapshot.SnapshotHead(log.last_index, term, recovered.founding.members)

    async def write() -> None:
        async with DirectoryDisk(directory) as disk:
            await disk.replace(head.name, snapshot.encode(head, recovered.state.dump()))

    trio.run(write)
    return head.name


# -- whole masters --------------------------------------------------------------------------------------


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Masters]:
    with masters(tmp_path_factory.mktemp("masters")) as cluster:
        cluster.start()
        yield cluster


def _damage_and_restart_follower(cluster: Masters, harm: Callable[[Path], None], lives: int = 1) -> str:
    """Kill a follower, damage its files, write, restart it, and check that every master has every write.

    Return the follower's log since the restart. ``lives`` is how often it opens its store. With an empty directory, it
    must first learn from the others that data is missing.
    """
    leader = cluster.leader()
    acknowledged = {f"b-{leader.ask('status')['applied_index']}": 0}
    (name,) = acknowledged
    acknowledged[name] = leader.ask("put", request=name, name=name)["revision"]
    gone = cluster.followers()[0].name
    term = leader.ask("status")["term"]
    cluster.kill(gone)
    harm(cluster.directory / gone / "raft")
    again = f"{name}-again"
    acknowledged[again] = leader.ask("put", request=again, name=again)["revision"]
    log = cluster.directory / gone / "stderr.log"
    begin = log.stat().st_size
    cluster.start(gone)
    wait_for(lambda: cluster.running[gone].lives == lives and cluster.running[gone].is_voting)
    cluster.assert_kept(acknowledged)
    assert (cluster.leader().name, leader.ask("status")["term"]) == (leader.name, term), (
        "the restart caused an election"
    )
    return log.read_text()[begin:]


def _last_segment(directory: Path) -> Path:
    return max(directory.glob(f"{journal.PREFIX}*"))


def _edit(file: Path, change: Callable[[bytes], bytes]) -> None:
    file.write_bytes(change(file.read_bytes()))


TAILS: list[tuple[str, Callable[[bytes], bytes]]] = [
    ("cut short", lambda content: content[:-7]),
    ("bit flipped", lambda content: _flipped(content, len(content) - 3)),
    ("zeroed", lambda content: _zeroed(content, len(content) - 9)),
    ("begun", lambda content: content + content[-20:]),
    ("made longer by zeros", lambda content: content + bytes(4096)),
]


@pytest.mark.parametrize("change", [change for _, change in TAILS], ids=[name for name, _ in TAILS])
def test_a_follower_with_a_torn_tail_is_caught_up(cluster: Masters, change: Callable[[bytes], bytes]) -> None:
    log = _damage_and_restart_follower(cluster, lambda directory: _edit(_last_segment(directory), change))
    assert log.count(_CUT) == 1


DAMAGES: list[tuple[str, int, Callable[[Path], None]]] = [
    (
        "journal",
        1,
        lambda directory: _edit(_last_segment(directory), lambda content: _flipped(content, len(content) // 3)),
    ),
    ("journal gone", 1, lambda directory: _last_segment(directory).unlink()),
    ("name gone", 1, lambda directory: (directory / IDENTITY).unlink()),
    ("all gone", 2, lambda directory: remove_tree(directory)),
]


@pytest.mark.parametrize(("lives", "harm"), [case[1:] for case in DAMAGES], ids=[case[0] for case in DAMAGES])
def test_damaged_master_rejoins_as_a_new_member_with_a_fresh_copy(
    cluster: Masters, lives: int, harm: Callable[[Path], None]
) -> None:
    log = _damage_and_restart_follower(cluster, harm, lives)
    assert "fresh copy" in log


def test_damaged_single_master_refuses_to_start(tmp_path: Path) -> None:
    with masters(tmp_path, size=1) as alone:
        alone.start()
        alone.leader().ask("put", request="one", name="one")
        alone.leader().ask("put", request="two", name="two")
        alone.kill()
        _edit(_last_segment(tmp_path / "m1" / "raft"), lambda content: _flipped(content, len(content) // 2))
        restarted = alone.begin("m1")
        assert restarted.process.wait(timeout=60) != 0
        alone.kill()
    assert "damaged" in (tmp_path / "m1" / "stderr.log").read_text()
