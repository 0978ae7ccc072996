"""A fake host for upgrades, with its inboxes and the root helper's trial. Time advances only in ``tick``.

tests/unit/upgrade/ checks that the real implementations behave the same way.
"""

from __future__ import annotations

from collections.abc import Callable

import trio

from orchestr8.errors import NotFound, StorageFull
from orchestr8.release.manifest import ReleaseManifest
from orchestr8.upgrade.messages import HostReport, Outcome, Question, ReadPiece, ReportRequest, RootRequest, WritePiece

CONTENT = b"a release"
ARCHITECTURE = "x86_64"


def manifest_of(version: str, upgrades_from: str = "1.0") -> ReleaseManifest:
    return ReleaseManifest(
        version=version,
        commit="",
        architecture=ARCHITECTURE,
        upgrades_from=upgrades_from,
        stub_bytes=1,
        stub_sha256="",
        archive_bytes=50_000_000,
        archive_sha256="",
        tree_bytes=200_000_000,
    )


class FakeUpgradeHost:
    """A fake host. ``restart`` is called after each version change, and ``history`` lists the versions it has run."""

    def __init__(self, name: str, version: str, restart: Callable[[], None] = lambda: None) -> None:
        self.name = name
        self.version = version
        self.history = [version]
        self.placed = [version]
        self.received: dict[str, str] = {}
        self.bytes_received = 0
        self.is_full = False
        self.obstacle = ""
        self.trial: tuple[str, str, float] | None = None  # the request's id, the old version, the deadline
        self._restart = restart
        self._outcome = Outcome()
        self._requests: dict[str, RootRequest] = {}

    def report(self, role: str) -> HostReport:
        return HostReport(
            version=self.version,
            host=self.name,
            architecture=ARCHITECTURE,
            obstacle=self.obstacle,
            free_bytes=10**10,
            received=self.received.get(role, ""),
            placed=tuple(self.placed),
            on_trial=self.trial is not None,
            outcome=self._outcome,
        )

    def answer(self, role: str, question: Question) -> HostReport | bytes | None:
        match question:
            case ReportRequest():
                return self.report(role)
            case ReadPiece(version, offset):
                if not self.report(role).has_file(version):
                    raise NotFound(f"version {version} is not here")
                return CONTENT[offset : offset + 4]
            case WritePiece(version, _, data):
                if self.is_full:
                    raise StorageFull("the disk is full")
                self.bytes_received += len(data)
                self.received[role] = "" if data else version
            case RootRequest():
                self._requests[role] = question
        return None

    def tick(self, now: float) -> None:
        """Process pending requests and the trial's deadline, as the root helper would."""
        requests, self._requests = self._requests, {}
        for role, request in requests.items():
            if self.trial is not None:
                if (request.id, request.action) == (self.trial[0], "confirm"):
                    self.trial = None
            elif request.action != "confirm" and request.id != self._outcome.id:
                self._outcome = Outcome(request.id)
                if request.action == "prepare":
                    self.placed.append(self.received.pop(role))
                else:
                    assert request.version in self.placed
                    self.trial = (request.id, self.version, now + request.seconds)
                    self._run(request.version)
        if self.trial is not None and now >= self.trial[2]:
            self.put_back("it was not healthy in time")

    def boot(self) -> None:
        self._requests, self._outcome = {}, Outcome()
        if self.trial is not None:
            self.put_back("the host went down")

    def put_back(self, reason: str) -> None:
        assert self.trial is not None
        (request, old, _), self.trial = self.trial, None
        self._outcome = Outcome(request, f"{reason}; rolled back to {old}")
        self._run(old)

    def _run(self, version: str) -> None:
        self.version = version
        self.history.append(version)
        self._restart()


class FakeInbox:
    """The inbox of one role on a host."""

    def __init__(self, host: FakeUpgradeHost, role: str) -> None:
        self.version = host.version
        self._host = host
        self._role = role

    async def answer(self, question: Question) -> HostReport | bytes | None:
        await trio.lowlevel.checkpoint()
        return self._host.answer(self._role, question)

    async def verify(self, version: str) -> ReleaseManifest:
        await trio.lowlevel.checkpoint()
        if self._host.received.get(self._role) != version:
            raise NotFound(f"the file of {version} was not sent")
        return manifest_of(version)

    async def discard(self) -> None:
        await trio.lowlevel.checkpoint()
        self._host.received.pop(self._role, None)
