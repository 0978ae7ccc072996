"""A cluster of real masters and workers in one process, with in-memory clock, network, disks and runtimes.

Only the boundaries are simulated: byte streams (SimNetwork), disks (SimDisk), containers (FakeRuntime), kernel
networking (FakeNetwork) and a worker's files (FakeHost). Everything else is production code: serve_master and the
agent's run_on are started, killed and restarted on the same disk.
"""

from __future__ import annotations

import datetime as dt
import errno
import functools
from collections import Counter
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from pathlib import Path
from random import Random
from typing import Any

import trio
import trio.testing

from orchestr8 import __version__
from orchestr8.api.cluster.node import Node
from orchestr8.backup.protocols import BackupLocation
from orchestr8.config import MasterSection, MasterSettings
from orchestr8.doctor.exchange import Instruments
from orchestr8.errors import ConfigError, Forbidden
from orchestr8.master.apiserver.deps import ApiDeps
from orchestr8.master.context import MasterContext
from orchestr8.master.ingress.acme.client import WebClient
from orchestr8.master.main import serve_master
from orchestr8.master.notifications.notifier import Deliver
from orchestr8.master.sources.git import ReadCommit
from orchestr8.master.status.reboot_check import Rebooter
from orchestr8.pki import ca
from orchestr8.pki.authorities import Authorities
from orchestr8.pki.revocations import Revocations
from orchestr8.pki.trust import Trust
from orchestr8.raft.membership.rejoin import run_and_reopen
from orchestr8.raft.store import ReplicatedStore
from orchestr8.rpc.service import MASTERS, NODES, PeerCertificate, RpcService
from orchestr8.store.command import Key
from orchestr8.supervise import Lifetime
from orchestr8.upgrade.inbox import UpgradeHost, host_service
from orchestr8.util.clock import Clock
from orchestr8.util.names import NameGenerator
from orchestr8.worker.agent.agent import run_on
from orchestr8.worker.agent.context import AgentSettings
from orchestr8.worker.agent.node.builds.service import BuildTools
from tests.fakes.host import FakeHost
from tests.fakes.names import FakeNames
from tests.fakes.network import FakeNetwork
from tests.fakes.runtime import FakeRuntime
from tests.simulation.network import SimNetwork
from tests.simulation.raft.clients import Seen
from tests.simulation.raft.disk import SimDisk
from tests.simulation.story import Story

EPOCH_SECONDS = 1_800_000_000.0


@functools.cache
def authority() -> ca.Authority:
    """Return a fixed CA that only these tests trust.

    Its certificate is stored in every namespace, so it must be the same in every process to keep runs deterministic.
    """
    here = Path(__file__).parent
    return ca.load((here / "ca.crt").read_bytes(), (here / "ca.key").read_bytes())


class SteppedClock(Clock):
    """A clock with an adjustable wall-time offset, which must not affect code that measures durations."""

    step_seconds = 0.0

    def now(self) -> dt.datetime:
        return super().now() + dt.timedelta(seconds=self.step_seconds)


class SimKeyFolder:
    """In-memory key directory of a master. Writes fail while ``is_full`` is set."""

    def __init__(self) -> None:
        self.authorities = Authorities(authority())
        self.revoked: Revocations = {}
        self.certificate = PeerCertificate("a master")
        self.api_names: tuple[str, ...] = ()
        self.is_full = False

    async def use_authorities(self, authorities: Authorities) -> None:
        await self._write()
        self.authorities = authorities

    async def use_api_names(self, names: tuple[str, ...]) -> None:
        await self._write()
        self.api_names = names

    async def save_revocations(self, revoked: Revocations) -> None:
        await self._write()
        self.revoked = revoked

    async def _write(self) -> None:
        await trio.sleep(0.01)
        if self.is_full:
            raise OSError(errno.ENOSPC, "No space left on device")


class SimMaster:
    """A simulated master, whose disk persists across restarts."""

    def __init__(self, world: World, name: str) -> None:
        self.name = name
        self.disk = SimDisk(world.random)
        self.keys = SimKeyFolder()
        self.has_power = True  # only affects pings
        self.reboot_reason = ""
        self.rebooter: Rebooter | None = None
        self.missing_programs: set[str] = set()
        self.backups: BackupLocation | None = None
        self.deps: ApiDeps | None = None
        self.api_closed = trio.Event()  # set when the API that ``deps`` belongs to stops
        self.clock = SteppedClock(EPOCH_SECONDS)
        self._world = world
        self._scope: trio.CancelScope | None = None

    @property
    def running(self) -> bool:
        """Return whether the process is running. ``deps`` is set only after the store has opened."""
        return self._scope is not None

    async def start(self) -> None:
        self._scope = trio.CancelScope()
        await self._world.nursery.start(self._run, self._scope)

    async def _read_reboot_reason(self) -> str:
        return self.reboot_reason

    def launch(self) -> None:
        """Start without waiting, because a master that lost its data cannot open its store until it has rejoined."""
        self._scope = trio.CancelScope()
        self._world.nursery.start_soon(self._run, self._scope)

    async def _run(
        self, scope: trio.CancelScope, task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED
    ) -> None:
        world = self._world
        address = world.members[self.name]
        host = world.network.host(self.name, [MASTERS], address, f"system:master:{self.name}")
        settings = MasterSettings(
            master=MasterSection(name=self.name, listen=self.name, data_dir="/nowhere"), members=world.members
        )
        ping = functools.partial(world.answers, self.name)
        ground = MasterContext(
            host,
            self.disk,
            self.clock,
            NameGenerator(world.random),
            world.random,
            self.backups,
            ping=ping,
            instruments=world.instruments(self.name),
            trust_storage=self.keys,
            inbox=world.inbox("master", self.name),
            web=world.web,
            deliver=world.deliver,
            read_commit=world.read_commit,
            reboot_reason=self._read_reboot_reason,
            check_program=lambda name: f"apt install {name}" if name in self.missing_programs else "",
            rebooter=self.rebooter,
            probe_worker=functools.partial(world.accepts_connection, self.name),
        )

        async def api(deps: ApiDeps, *, stopping: trio.Event, task_status: trio.TaskStatus[Any]) -> None:
            self.deps, self.api_closed = deps, trio.Event()
            task_status.started()
            if not api_is_up:
                api_is_up.append(True)
                started.started()
            try:
                await stopping.wait()
            finally:
                self.deps = None
                self.api_closed.set()

        trust = Trust(self.keys.authorities, self.keys.revoked)

        async def live() -> None:
            await serve_master(settings, ground, trust, Lifetime(lambda **fields: None), api=api)

        api_is_up: list[bool] = []
        started = task_status
        with scope:
            try:
                await run_and_reopen(live)
            except* (OSError, Forbidden, ConfigError) as failed:
                world.record(f"the process of {self.name} ends: {failed.exceptions[0]!r}")
        if self._scope is scope:  # it exited without being killed
            self._scope = None
            world.network.kill(self.name)
            self.disk.crash()
        if not api_is_up:
            started.started()

    async def kill(self) -> None:
        """Simulate a power loss: unsynced data is lost, and the last write may be torn."""
        assert self._scope is not None
        scope, self._scope = self._scope, None
        scope.cancel()
        self._world.network.kill(self.name)
        await trio.testing.wait_all_tasks_blocked()
        self.disk.crash(tear=True)


class SimWorker:
    """A simulated worker.

    Its containers, kernel network state and disk survive a process restart. Only the disk survives a power loss.
    """

    def __init__(self, world: World, name: str, ip: str) -> None:
        self.name = name
        self.ip = ip
        self.host = FakeHost(boot_id=f"{name}-boot-1")
        self.runtime = FakeRuntime(world.nursery, world.clock, world.random)
        self.kernel = FakeNetwork()
        self.host_services: list[RpcService] = []
        self.build_tools: BuildTools | None = None
        self.version = __version__
        self.has_power = True
        self.is_starved = False  # its processes are unresponsive, but the kernel still responds
        self.host.reaches = functools.partial(world.reaches, name)
        self._world = world
        self._boots = 1
        self._scope: trio.CancelScope | None = None

    @property
    def running(self) -> bool:
        return self._scope is not None

    async def start(self) -> None:
        self.has_power = True
        await self._world.nursery.start(self._run)

    def starve(self) -> None:
        """Simulate CPU starvation until ``World.heal`` is called."""
        world = self._world
        world.network.isolate(self.name, [*world.masters, *world.workers])
        self.is_starved = True

    async def _run(self, task_status: trio.TaskStatus[None]) -> None:
        world = self._world
        inbox, masters = world.inbox("worker", self.name), tuple(world.members.values())
        version = f"v{inbox.version if inbox else self.version}"
        settings = AgentSettings(node_name=self.name, node_ip=self.ip, masters=masters, version=version)
        network = world.network.host(self.name, [NODES], f"{self.name}:0", f"system:node:{self.name}")
        with trio.CancelScope() as scope:
            self._scope = scope
            task_status.started()
            await run_on(
                self.host,
                settings,
                runtime=self.runtime,
                pod_network=self.kernel,
                names=FakeNames(),
                rpc_network=network,
                clock=world.clock,
                random=world.random,
                host_services=[*([host_service(inbox)] if inbox else []), *self.host_services],
                instruments=world.instruments(self.name),
                build_tools=self.build_tools,
            )

    async def kill(self) -> None:
        """Kill only the worker process. Its containers keep running."""
        assert self._scope is not None
        self._scope.cancel()
        self._scope = None
        self._world.network.kill(self.name)
        await trio.testing.wait_all_tasks_blocked()

    async def lose_power(self) -> None:
        if self.running:
            await self.kill()
        self.has_power = False
        self.runtime.lose_power()
        self.kernel = FakeNetwork()
        self._boots += 1
        self.host.boot_id = f"{self.name}-boot-{self._boots}"


class World:
    def __init__(self, seed: int, nursery: trio.Nursery, masters: int, workers: int) -> None:
        self.seed = seed
        self.instruments: Callable[[str], Instruments | None] = lambda name: None  # by host, for `doctor`
        self.inbox: Callable[[str, str], UpgradeHost | None] = lambda role, name: None  # for `upgrade`
        self.web: WebClient | None = None  # without it, no certificates are issued
        self.deliver: Deliver | None = None  # for notifications
        self.read_commit: ReadCommit | None = None  # for git sources
        self.random = Random(seed)
        self.nursery = nursery
        self.clock = Clock(EPOCH_SECONDS)
        self.network = SimNetwork(self.random)
        self.members = {f"m{number}": f"m{number}:7443" for number in range(1, masters + 1)}
        self.masters = {name: SimMaster(self, name) for name in self.members}
        self.workers = {
            f"w{number}": SimWorker(self, f"w{number}", f"10.0.1.{number}") for number in range(1, workers + 1)
        }
        self.created: set[Key] = set()  # objects that the user created and did not delete; they must exist at the end
        self.story = Story()
        self.seen = Seen(self.story)
        self.happened: Counter[str] = Counter()

    def record(self, line: str) -> None:
        self.story.record(trio.current_time(), "{}", line)

    @property
    def trace(self) -> int:
        return self.network.trace

    def figures(self) -> Counter[str]:
        return self.seen.figures() + Counter({f"faults: {name}": count for name, count in self.happened.items()})

    async def start(self) -> None:
        for master in self.masters.values():
            await master.start()
        for worker in self.workers.values():
            await worker.start()

    def heal(self) -> None:
        """Restore all links and end CPU starvation."""
        self.network.heal()
        for worker in self.workers.values():
            worker.is_starved = False

    def reaches(self, asker: str, ip: str) -> bool:
        """Return whether the kernel at ``ip`` responds to the host ``asker``."""
        if ip in self.masters:
            return self.masters[ip].has_power and self.network.passes(asker, ip) and self.network.passes(ip, asker)
        asked = next(worker for worker in self.workers.values() if worker.ip == ip)
        there, back = self.network.passes(asker, asked.name), self.network.passes(asked.name, asker)
        return asked.has_power and (asked.is_starved or (there and back))

    async def answers(self, asker: str, ip: str) -> bool:
        await trio.sleep(self.network.delay())
        return self.reaches(asker, ip)

    async def accepts_connection(self, asker: str, node: Node) -> bool:
        """Model the kubelet port, which a running worker opens once it has reached a master."""
        worker, info = self.workers[node.metadata.name], node.status.node_info
        has_registered = info is not None and info.boot_id == worker.host.boot_id
        return await self.answers(asker, worker.ip) and worker.running and has_registered

    def api(self) -> list[ApiDeps]:
        """Return the API dependencies of the running masters, in no particular order."""
        return [master.deps for master in self.masters.values() if master.deps is not None]

    def stores(self) -> list[ReplicatedStore]:
        return [deps.store for deps in self.api() if isinstance(deps.store, ReplicatedStore)]


@asynccontextmanager
async def world_of(
    seed: int,
    masters: int = 3,
    workers: int = 2,
    instruments: Callable[[str], Instruments | None] | None = None,
    deliver: Deliver | None = None,
) -> AsyncIterator[World]:
    """Run a simulated cluster for the duration of the block."""
    async with trio.open_nursery() as nursery:
        world = World(seed, nursery, masters, workers)
        world.instruments = instruments or world.instruments
        world.deliver = deliver
        await world.start()
        yield world
        nursery.cancel_scope.cancel()
