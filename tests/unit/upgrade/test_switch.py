"""Tests of a role's upgrade inbox and the privileged switcher, with small releases and a fake systemd."""

from __future__ import annotations

import errno
import os
from collections.abc import Callable
from pathlib import Path

import msgspec
import pytest
import trio

from orchestr8.errors import Conflict, LimitExceeded, StorageFull
from orchestr8.release import file
from orchestr8.release.keys import SigningKey
from orchestr8.release.versions import Versions
from orchestr8.upgrade import inbox
from orchestr8.upgrade.inbox import Inbox
from orchestr8.upgrade.messages import HostReport, Question, ReadPiece, ReportRequest, RootRequest, WritePiece
from orchestr8.upgrade.paths import UpgradePaths
from orchestr8.upgrade.switch import Switcher
from tests.fakes.releases import TRUSTED, small_release

OLD, NEW = "1.0", "2.0"
SWITCH = RootRequest("switch-1", "switch", NEW, 30)


class PowerCut(BaseException):
    pass


class Host:
    """A fake host with both roles.

    ``meanwhile`` is called whenever the switcher waits. ``broken`` names the step that fails under version NEW.
    """

    def __init__(self, directory: Path) -> None:
        self.directory = directory
        self.versions = Versions(directory / "lib", directory / "bin/orchestr8")
        self.places = UpgradePaths(directory / "state", directory / "run", self.versions)
        for role in ("master", "worker"):
            (directory / "state" / role).mkdir(parents=True)
            (directory / "run" / role).mkdir(parents=True)
        self.versions.place(file.load(small_release(directory / "old", OLD), TRUSTED))
        self.versions.switch(OLD)
        self.done: list[str] = []
        self.broken = ""
        self.now = 0.0
        self.meanwhile: Callable[[], object] = lambda: None

    def ask(self, question: Question) -> object:
        return trio.run(Inbox("master", self.places).answer, question)

    def report(self) -> HostReport:
        return msgspec.convert(self.ask(ReportRequest()), HostReport)

    def send(self, version: str = NEW, named: str = "", **options: object) -> bytes:
        content = small_release(self.directory / "new", version, **options).read_bytes()
        for offset, data in ((0, content[:100]), (100, content[100:]), (len(content), b"")):
            self.ask(WritePiece(named or version, offset, data))
        return content

    def root(self, request: RootRequest | None = None) -> str:
        """Run the switcher as its unit does, and return the failure that the role then reports."""
        if request is not None:
            self.ask(request)
        Switcher(self.places, self, lambda: TRUSTED, print, seconds_now=lambda: self.now, sleep=self._sleep).run()
        assert not os.path.lexists(self.places.request("master")), "the path unit would start it again and again"
        return self.report().outcome.failure

    def prepare(self, version: str = NEW) -> str:
        return self.root(RootRequest(f"prepare-{version}", "prepare", version))

    def _sleep(self, seconds: float) -> None:
        self.now += seconds
        self.meanwhile()

    def is_wanted(self, role: str) -> bool:
        return True

    def place_units(self) -> None:
        self._do("units")

    def restart(self, role: str, seconds: float) -> None:
        self._do(role)

    def check_still_runs(self, role: str) -> None:
        if self.broken == f"{role} later":
            raise Conflict(f"{role} later fails")

    def _do(self, what: str) -> None:
        self.done.append(f"{what} {self.versions.current()}")
        if what == self.broken and self.versions.current() == NEW:
            raise Conflict(f"{what} fails")


@pytest.fixture
def host(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Host:
    monkeypatch.setattr(inbox, "own_obstacle", lambda role, places: "")
    return Host(tmp_path)


@pytest.fixture
def prepared(host: Host) -> Host:
    host.send()
    assert host.prepare() == ""
    return host


def test_release_is_unpacked_and_can_be_read_before_and_after(host: Host) -> None:
    content = host.send()
    assert (host.report().received, host.ask(ReadPiece(NEW, 5))) == (NEW, content[5:])
    assert host.prepare() == ""
    assert (host.report().received, host.report().placed, host.versions.current()) == ("", (OLD, NEW), OLD)
    assert (host.ask(ReadPiece(NEW, 0)), host.ask(ReadPiece(NEW, 2**70))) == (content, b"")


def test_confirmed_version_stays_and_requests_are_idempotent(prepared: Host) -> None:
    def confirm() -> None:
        assert prepared.report().on_trial
        prepared.ask(RootRequest(SWITCH.id, "confirm", NEW))

    prepared.meanwhile = confirm
    assert (prepared.root(SWITCH), prepared.root(SWITCH)) == ("", "")
    assert prepared.done == ["units 2.0", "worker 2.0", "master 2.0"]
    assert (prepared.versions.current(), prepared.report().on_trial) == (NEW, False)
    prepared.meanwhile = lambda: prepared.ask(RootRequest("back", "confirm", OLD))
    assert (prepared.root(RootRequest("back", "switch", OLD)), prepared.versions.current()) == ("", OLD)


@pytest.mark.parametrize(
    ("broken", "reason", "restarted"),
    [
        ("units", "units fails", []),
        ("worker", "worker fails", ["worker"]),
        ("master", "master fails", ["worker", "master"]),
        ("master later", "master later fails", ["worker", "master"]),
        ("", "it was not healthy within 30 s", ["worker", "master"]),
    ],
)
def test_failed_switch_rolls_back_the_restarted_roles(
    prepared: Host, broken: str, reason: str, restarted: list[str]
) -> None:
    prepared.broken = broken
    prepared.meanwhile = lambda: prepared.ask(RootRequest("of another trial", "confirm", NEW))
    assert prepared.root(SWITCH) == f"{reason}; rolled back to 1.0"
    assert prepared.done == [f"{what} {version}" for version in (NEW, OLD) for what in ("units", *restarted)]
    assert (prepared.versions.current(), prepared.report().on_trial) == (OLD, False)


def test_unconfirmed_switch_rolls_back_after_a_power_cut(prepared: Host) -> None:
    def cut() -> None:
        raise PowerCut

    prepared.meanwhile = cut
    with pytest.raises(PowerCut):
        prepared.root(SWITCH)
    prepared.places.outcome.unlink()
    assert (prepared.versions.current(), prepared.places.known_good.resolve().name) == (NEW, OLD)
    assert prepared.root() == "the host went down before the new version was confirmed; rolled back to 1.0"
    assert (prepared.report().outcome.id, prepared.done[-2:]) == (SWITCH.id, ["worker 1.0", "master 1.0"])


@pytest.mark.parametrize(
    ("sent", "words"),
    [
        ({"key": SigningKey.generate()}, "not signed by a trusted key"),
        ({"version": "0.9"}, "0.9 is older than 1.0"),
        ({"version": "0.9", "named": NEW}, "has version 0.9, not 2.0"),
        ({"upgrades_from": "1.5"}, "1.0 is too old for 2.0"),
        ({"architecture": "s390x"}, "is for s390x"),
    ],
)
def test_switcher_verifies_the_release_itself(host: Host, sent: dict[str, object], words: str) -> None:
    host.send(**sent)
    assert words in host.prepare(host.report().received)
    assert (host.report().placed, host.report().received) == ((OLD,), "")
    assert "is not in" in host.root(SWITCH)
    assert host.done == []


@pytest.mark.parametrize("make", [Path.symlink_to, Path.hardlink_to, lambda path, _: os.mkfifo(path), "folder"])
def test_switcher_reads_only_regular_files_from_a_role(host: Host, make: Callable[[Path, Path], None] | str) -> None:
    release = small_release(host.directory / "elsewhere", NEW)
    request = host.directory / "request"
    request.write_bytes(msgspec.json.encode(RootRequest("linked", "prepare", NEW)))

    def plant(path: Path, target: Path) -> None:
        if isinstance(make, str):
            path.mkdir()
            (path / "link").symlink_to(host.directory)
        else:
            make(path, target)

    plant(host.places.request("master"), request)
    assert (host.root(), host.report().outcome.id) == ("", "")
    plant(host.places.received("master", NEW), release)
    assert host.prepare() != ""
    assert (host.report().placed, host.report().received) == ((OLD,), "")
    assert release.exists() and request.exists()


@pytest.mark.parametrize(
    "text", [b"", b"\xff", b"[" * 9000, b'{"type":"request","id":"x","action":"switch","version":"../1.0"}']
)
def test_malformed_request_is_dropped(host: Host, text: bytes) -> None:
    host.places.request("master").write_bytes(text)
    assert (host.root(), host.done) == ("", [])


def test_chunks_must_arrive_in_order_and_a_full_disk_discards_them(host: Host, monkeypatch: pytest.MonkeyPatch) -> None:
    def left() -> list[Path]:
        return list((host.directory / "state/master").iterdir())

    host.ask(WritePiece(NEW, 0, b"abc"))
    with pytest.raises(Conflict, match="has 3 bytes of the file, not 4"):
        host.ask(WritePiece(NEW, 4, b"d"))
    with pytest.raises(LimitExceeded):
        host.ask(WritePiece(NEW, file.MAX_FILE_BYTES, b"d"))
    assert left() == []
    host.ask(WritePiece(NEW, 0, b"abc"))

    def full(*_: object) -> None:
        raise OSError(errno.ENOSPC, "No space left on device")

    monkeypatch.setattr(Path, "open", full)
    with pytest.raises(StorageFull, match="free some space"):
        host.ask(WritePiece(NEW, 3, b"d"))
    assert left() == []


def test_program_outside_the_managed_trees_rejects_an_upgrade(tmp_path: Path) -> None:
    host = Host(tmp_path)
    assert host.report().obstacle == f"it does not run from {tmp_path}/lib"
    with pytest.raises(Conflict, match="cannot upgrade itself"):
        host.send()
