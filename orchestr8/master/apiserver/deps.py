"""Declare what the API server needs from the rest of the master: the store, sessions to workers, time, names and so on.

``raft.store`` and ``master.nodes`` implement these protocols; tests pass fakes.
"""

from __future__ import annotations

import datetime as dt
from collections.abc import Awaitable, Callable, Mapping
from contextlib import AbstractAsyncContextManager
from dataclasses import dataclass, field
from typing import Any, Protocol
from weakref import WeakValueDictionary

import trio

from orchestr8.clock import Clock
from orchestr8.limits import EVICTION_SECONDS
from orchestr8.master.apiserver.messages import AnyResponse, Identity, Request, Response, StreamResponse
from orchestr8.master.apiserver.own_routes import Call
from orchestr8.master.apiserver.stale import Staleness
from orchestr8.master.audit_log import AuditEntry
from orchestr8.master.nodes.usage import NodeUsage
from orchestr8.names import NameGenerator
from orchestr8.pki.trust import Trust
from orchestr8.problems import RecentStatus
from orchestr8.raft.membership.members import MemberChange as MembersChange
from orchestr8.raft.membership.members import Members
from orchestr8.store.command import Key, Result, Txn
from orchestr8.store.view import Change, View


class WatchStream(Protocol):
    """Yield batches of changes to a watch; ``anext`` raises Expired when the reader is too slow.

    Every change up to ``revision`` that concerns the watch has been delivered.
    """

    revision: int

    def __aiter__(self) -> WatchStream: ...
    async def __anext__(self) -> list[Change]: ...


class ApiStore(Protocol):
    """Read and write the replicated store. ``watch`` raises Expired when it cannot start at ``since_revision``."""

    @property
    def revision(self) -> int: ...
    def view(self) -> View: ...
    async def propose(self, txn: Txn) -> Result: ...
    async def read_barrier(self) -> int: ...
    def watch(self, since_revision: int, topic: Key | None = None) -> AbstractAsyncContextManager[WatchStream]: ...


class ClusterMasters(Protocol):
    """List the cluster's masters and change their membership (master/masters.py)."""

    async def describe(self) -> dict[str, Any]: ...
    def host_names(self) -> frozenset[str]: ...
    def fingerprint(self) -> str: ...
    async def change(self, change: MembersChange) -> Members: ...
    async def hand_over(self, to: str) -> None: ...


class WorkerStream(Protocol):
    """Exchange messages with a worker. ``receive`` raises trio.EndOfChannel after the last message."""

    async def send(self, value: Any) -> None: ...
    async def send_eof(self) -> None: ...
    async def receive(self) -> Any: ...


class BackupEndpoints(Protocol):
    """Serve the paths below /orchestr8/v1/backups and the backups' part of /metrics (verbs/backups.py)."""

    async def answer(self, request: Request, rest: list[str], identity: Identity) -> Response | StreamResponse: ...
    def metrics(self) -> str: ...


class CertificateEndpoints(Protocol):
    """Serve the paths below /orchestr8/v1/certificates (master/trust/operations.py)."""

    async def answer(self, request: Request, rest: list[str], identity: Identity) -> Response: ...


class UpgradeEndpoints(Protocol):
    """Serve the paths below /orchestr8/v1/upgrade (master/upgrade/endpoints.py)."""

    async def answer(self, request: Request, rest: list[str], identity: Identity) -> Response: ...


class Sessions(Protocol):
    """Open streams to workers. Raises Unavailable when no master has a connection to ``node``."""

    def open_stream(
        self, node: str, method: str, params: dict[str, Any]
    ) -> AbstractAsyncContextManager[WorkerStream]: ...


class AuditRecorder(Protocol):
    """Record requests in the audit log (master/audit_log.py). ``record`` never waits."""

    def record(self, entry: AuditEntry) -> None: ...


async def _no_usage() -> Mapping[str, NodeUsage]:
    return {}


async def _no_status() -> RecentStatus:
    return RecentStatus(dt.datetime.min.replace(tzinfo=dt.UTC), {}, {})


class TokenVerifier(Protocol):
    """Authenticate bearer tokens."""

    def __call__(self, token: str, since: dt.datetime | None = None, /) -> Identity | None:
        """Return the identity of a token, or None when it is not valid.

        A token that expired after ``since`` is still accepted.
        """


@dataclass(frozen=True, slots=True)
class ApiDeps:
    """Hold everything that the API server is given.

    - ``trust`` has the CAs, which also sign tokens, and refuses revoked certificates.
    - ``masters`` lists the masters and changes them; ``is_master(name)`` tells whether a certificate is one of theirs.
    - ``status_fn`` returns a value for JSON.
    - ``recent_status_fn`` returns the status of a moment ago, which costs little however many ask for it.
    - ``doctor_fn`` has all hosts check themselves, and returns their report for JSON.
    - ``cluster_cidr`` and ``service_cidr`` look like "10.96.0.0/16", ``node_port_range`` like "30000-32767".
    - ``eviction_seconds`` is how long new pods tolerate an unreachable node.
    - ``ready_fn`` returns the reason why this master may not serve, or "".
    - ``replaced_fn`` returns the message for clients if this master was replaced by a recovery or a restore, or "".
    - ``staleness_fn`` tells how old this master's state may be, ``quorum_fn`` whether anything can be written.
    - ``dashboard_fn`` answers below /ui, to everybody.
    - ``store_metrics_fn`` returns Prometheus text about the store; ``usage_fn`` returns what each node uses.
    - ``quota_locks`` has a lock for each namespace whose quotas or budgets a write is charging.
    - ``audit`` is None when no requests are recorded.
    - ``routes`` answer below /orchestr8/v1/NAME, and authorize by themselves (own_routes.py).
    - ``real`` is set where ``store`` is only a copy (master/whatif/). Webhooks are reached through it, as for dry runs.
    """

    store: ApiStore
    sessions: Sessions
    names: NameGenerator
    clock: Clock
    verifier: TokenVerifier
    trust: Trust
    masters: ClusterMasters
    status_fn: Callable[[], Awaitable[Any]]
    cluster_cidr: str = "10.70.0.0/16"
    service_cidr: str = "10.96.0.0/16"
    node_port_range: str = "30000-32767"
    eviction_seconds: int = EVICTION_SECONDS
    ready_fn: Callable[[], str] = field(default=lambda: "")
    replaced_fn: Callable[[], str] = field(default=str)
    is_master: Callable[[str], bool] = field(default=lambda name: True)
    staleness_fn: Callable[[], Staleness] = field(default=lambda: Staleness("", 0.0))
    quorum_fn: Callable[[], bool] = field(default=lambda: True)
    dashboard_fn: Callable[[Request], Awaitable[Response]] | None = None
    store_metrics_fn: Callable[[], str] = field(default=str)
    usage_fn: Callable[[], Awaitable[Mapping[str, NodeUsage]]] = field(default=_no_usage)
    recent_status_fn: Callable[[], Awaitable[RecentStatus]] = field(default=_no_status)
    doctor_fn: Callable[[], Awaitable[Any]] | None = None
    backups: BackupEndpoints | None = None
    upgrades: UpgradeEndpoints | None = None
    certificates: CertificateEndpoints | None = None
    quota_locks: WeakValueDictionary[str, trio.Lock] = field(default_factory=WeakValueDictionary)
    audit: AuditRecorder | None = None
    real: ApiDeps | None = None
    routes: Mapping[str, OwnRoute] = field(default_factory=dict)


OwnRoute = Callable[[ApiDeps, Call], Awaitable[AnyResponse]]
