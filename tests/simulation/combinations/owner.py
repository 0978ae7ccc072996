"""The owner of the sites: the vocabulary in which actions are written, and the record that the checks read."""

from __future__ import annotations

import contextlib
import math
import re
from collections.abc import Callable, Iterator
from contextvars import ContextVar
from pathlib import Path
from typing import NamedTuple

import pytest
import trio
from click.testing import Result

from orchestr8.api.operation import REWIND, SUCCEEDED, Operation
from orchestr8.api.storage.claim import PersistentVolumeClaim
from orchestr8.api.workloads.replicas import Deployment
from orchestr8.backup.restic.messages import BackupRecord
from orchestr8.master.access.operation_requests import operations_in, unfinished_requests
from tests.simulation.combinations import sites
from tests.simulation.combinations.discards import Discard, Rewinds
from tests.simulation.combinations.images import Images
from tests.simulation.combinations.neighbours import Neighbours
from tests.simulation.combinations.programs import NO_DATABASE, OK, Program, Programs, Version
from tests.simulation.combinations.proxies import Proxies
from tests.simulation.combinations.scenario import Scenario
from tests.simulation.combinations.sites import NAMESPACE, Client, Excuse, Request, Site
from tests.simulation.procedures.harness import SimulatedCluster

_INSIST_SECONDS = 3.0
_EXIT_FORBIDDEN = 5
_USER = ContextVar("user", default="")  # of one action, because actions overlap


class Finding(NamedTuple):
    """A violation of a check. ``kind`` has no names or numbers that vary, so that shrinking can recognize it."""

    kind: str
    details: str


class Owner:
    """Create it before the world starts. ``on_finding`` is called for the first finding of each kind."""

    def __init__(
        self, cluster: SimulatedCluster, scenario: Scenario, home: Path, monkeypatch: pytest.MonkeyPatch
    ) -> None:
        self.cluster, self.world = cluster, cluster.world
        self.images = Images(cluster, home, monkeypatch)
        self.programs = Programs(self.world, self.images.find_version, scenario.copy_seconds)
        self.proxies = Proxies(self.world, self.programs, home, monkeypatch)
        self.neighbours = Neighbours(cluster, self.programs, self.report)
        self.sites: list[Site] = []
        self.discards: list[Discard] = []
        self.findings: dict[str, Finding] = {}
        self.on_finding: Callable[[Finding], None] = lambda finding: None
        self.database_manifest = ""  # as the owner has last saved it
        self.has_risked_schema = False  # the owner has dropped a column, or restored the database
        self.has_crashed = self.has_cancelled = False
        self.lost_power_at = -math.inf
        self.succeeded_at: dict[str, float] = {}  # the latest success of each type of operation
        self.writes = 0  # by operations
        self._client = Client(cluster, self.proxies, self._judge_request)
        self._rewinds = Rewinds(self)
        self._excuses: list[Excuse] = []
        self._outcomes: dict[str, str] = {}
        self._progress: dict[str, tuple[str, str]] = {}
        self._on_success: list[Callable[[Operation], None]] = []
        self._written = trio.Event()
        cluster.on_step, self.programs.on_broken_migration = self._observe_write, self._judge_migration
        self.programs.on_migration = self._judge_return

    def report(self, kind: str, details: str = "") -> None:
        if kind not in self.findings:
            self.world.record(f"FINDING {kind}: {details}")
            self.findings[kind] = Finding(kind, details)
            self.on_finding(self.findings[kind])

    # -- commands --

    @contextlib.contextmanager
    def acting_as(self, user: str) -> Iterator[None]:
        """Run this task's commands as a user who must have the permissions for all of them."""
        token = _USER.set(user)
        try:
            yield
        finally:
            _USER.reset(token)

    async def attempt(self, line: str, stdin: str = "") -> Result:
        """Run a command, which may fail. If its master dies, also wait for the operations that were running."""
        line += f" --as {user}" if (user := _USER.get()) else ""
        self.world.record(f"$ orchestr8 {line}")
        kills = self.cluster.kills
        result = await self.cluster.attempt_once(line, stdin)
        self.world.record(f"exit {result.exit_code} from `{line}`: {' '.join(result.output.split())[-2000:]}")
        self.world.happened["commands that failed" if result.exit_code else "commands that succeeded"] += 1
        if user and result.exit_code == _EXIT_FORBIDDEN:
            self.report("a user lacks a permission of the role", f"`{line}` printed: {result.output}")
        if result.exit_code and (self.cluster.kills > kills or not all(m.running for m in self.world.masters.values())):
            await self.wait_for_operations()
        return result

    async def insist(self, line: str, unless: Callable[[], object] = lambda: False) -> None:
        """Repeat a command until it succeeds, because an operation may refuse it for a while."""
        while not unless() and (await self.attempt(line)).exit_code:  # noqa: ASYNC110 - time is virtual
            await trio.sleep(_INSIST_SECONDS)

    async def expect(self, line: str, claim: Callable[[], object], type_: str = "") -> Result:
        """Run a command. If it succeeds, ``claim`` must be true.

        The next operation may change things before the command returns. The claim may therefore also be true at the
        moment when an operation of ``type_`` succeeds.
        """
        verdicts = []

        def judge(operation: Operation) -> None:
            verdicts.append(operation.spec.type == type_ and claim())

        self._on_success.append(judge)
        result = await self.attempt(line)
        self._on_success.remove(judge)
        is_unnoticed = trio.current_time() - self.lost_power_at < 0.1  # no master can know of that yet
        if not result.exit_code and not (any(verdicts) or claim() or is_unnoticed):
            verb = re.match(r"(volume |database |rollout )?\w+", line)[0]
            self.report(f"untrue success: {verb}", f"`{line}` printed: {' '.join(result.output.split())[-300:]}")
        return result

    # -- waiting --

    async def wait_until(self, holds: Callable[[], object], seconds: float = math.inf) -> bool:
        with trio.move_on_after(seconds):
            while not holds():  # noqa: ASYNC110 - time is virtual
                await trio.sleep(0.5)
            return True
        return False

    async def wait_for_operations(self) -> None:
        """Wait until the operations that are unfinished now have finished."""
        running = {each.id for each in self.unfinished()}
        await self.wait_until(lambda: running.isdisjoint(each.id for each in self.unfinished()))

    async def wait_for_writes(self, count: int) -> None:
        """Wait until operations have written this many times, or until no operation is left to write."""
        target = self.writes + count
        while self.writes < target:
            with trio.move_on_after(2) as scope:
                await self._written.wait()
            if scope.cancelled_caught and not self.unfinished():
                return

    def unfinished(self) -> list[Operation]:
        return unfinished_requests(self.cluster.view)

    def _observe_write(self) -> None:
        self.writes += 1
        self._written.set()
        self._written = trio.Event()
        self.neighbours.check_copies()
        for each in operations_in(self.cluster.view):
            if each.spec.type == REWIND:
                self._rewinds.observe(each)
            before, now = self._progress.get(each.id, ("", "")), (each.status.phase, each.status.step)
            if now != before:
                self._progress[each.id] = now
                text = each.status.message if each.is_finished else each.status.step
                self.world.record(f"  write {self.writes}, {each.name}: {each.status.phase}, {text}")
                if now[0] == SUCCEEDED != before[0]:
                    self.succeeded_at[each.spec.type] = trio.current_time()
                    for judge in self._on_success:
                        judge(each)

    # -- sites --

    def add_site(self, site: Site) -> None:
        self.sites.append(site)
        self.world.nursery.start_soon(self._client.visit, site)

    def live_sites(self) -> list[Site]:
        return [each for each in self.sites if not each.is_deleted]

    def site(self, app: str) -> Site:
        return next(each for each in self.sites if (each.app, each.namespace) == (app, NAMESPACE))

    def claim(self, store: str) -> str:
        return sites.claim_of(self.cluster, NAMESPACE, store)

    def has_claim(self, name: str) -> bool:
        claim = self.cluster.view.get(PersistentVolumeClaim, NAMESPACE, name)
        return claim is not None and claim.metadata.deletion_timestamp is None

    def backups(self, store: str) -> list[tuple[BackupRecord, bytes]]:
        return self.cluster.storage.backups[f"volumes/{NAMESPACE}/{self.claim(store)}"]

    def node(self, store: str, namespace: str = NAMESPACE) -> str:
        return sites.node_of(self.cluster, namespace, store)

    def read(self, store: str, namespace: str = NAMESPACE) -> list[str]:
        return sites.read_store(self.cluster, namespace, store)

    def deployment(self, name: str, namespace: str = NAMESPACE) -> Deployment | None:
        return self.cluster.view.get(Deployment, namespace, name)

    def version(self, app: str, namespace: str = NAMESPACE) -> Version | None:
        """Return the version in the application's Deployment."""
        deployment = self.deployment(app, namespace)
        return deployment and self.images.find_version(deployment.spec.template.spec.containers[0].image)

    def suits_schema(self, site: Site) -> bool:
        version = self.version(site.app, site.namespace)
        return version is not None and version.column_line in self.read(site.database, site.namespace)

    def missing_writes(self, site: Site, store: str, lines: list[str], before: float = math.inf) -> list[str]:
        """Return the writes acknowledged ``before`` a time that ``lines`` lack, unless a restore discarded them."""
        present = set(lines)
        discards = [each for each in self.discards if each.store == store and site.namespace == NAMESPACE]
        return [
            request.write
            for request in site.acknowledged(before)
            if (line := site.line(store, request.write)) not in present
            if not any(request.ended_at <= each.until and line not in each.kept for each in discards)
        ]

    # -- requests that may fail --

    @contextlib.contextmanager
    def excusing(self, applies: Callable[[Site, str], bool] = lambda site, outcome: True) -> Iterator[None]:
        """Allow requests to fail during the block, and afterwards until their site has answered once."""
        self._excuses.append(excuse := Excuse(applies))
        try:
            yield
        finally:
            excuse.lifted_at = trio.current_time()

    def is_excused(self, site: Site, outcome: str) -> bool:
        return self._is_excused(site, Request("", trio.current_time(), outcome=outcome))

    def _is_excused(self, site: Site, request: Request) -> bool:
        return site.is_deleted or any(each.covers(site, request) for each in self._excuses)

    def _judge_request(self, site: Site, request: Request) -> None:
        waited = request.ended_at - request.sent_at
        self.world.happened["requests" if request.outcome == OK else "requests that failed"] += 1
        self.world.happened["requests that waited for more than 10 s"] += waited > 10
        if self._outcomes.get(site.host) != request.outcome:
            self._outcomes[site.host] = request.outcome
            self.world.record(f"{site.host}: {request.outcome}, after {waited:.1f} s")
        if request.outcome != OK and self.neighbours.must_answer(site):
            self.report("changed a neighbour: requests", f"{site.host}: {request.outcome}")
        if request.outcome != OK and not self._is_excused(site, request):
            self.report(f"failed request: {request.outcome}", f"{site.host}, after {waited:.1f} s")

    def _judge_return(self, command: Program) -> None:
        """Every release migrates first. If a second rollback has brought the version back, the owner wants it."""
        version = command.version
        if version.is_rolled_back and command.namespace == NAMESPACE and self.version(version.app) is not version:
            self.report("a rolled-back version returned", f"version {version.number} of {version.app}")

    def _judge_migration(self, command: Program) -> None:
        if not self.sites or not self.is_excused(self.site(command.version.app), NO_DATABASE):
            self.report("failed request: a release command lost its database", command.version.app)
