"""The API server's dependencies on the rest of the master: the store, worker sessions, the clock and so on.

``raft.store`` and ``master.nodes`` implement these protocols; tests pass fakes.
"""

from __future__ import annotations

import datetime as dt
from collections.abc import Awaitable, Callable, Iterable, Mapping, Sequence
from contextlib import AbstractAsyncContextManager
from dataclasses import dataclass, field
from typing import Any, NamedTuple, Protocol
from weakref import WeakValueDictionary

import trio

from orchestr8.api.meta import Object
from orchestr8.api.pods.pod import Pod
from orchestr8.limits import EVICTION_SECONDS, RULES_SILENCE_SECONDS
from orchestr8.master.access.identity import Identity
from orchestr8.master.access.oidc.authenticator import OidcAuthenticator
from orchestr8.master.apiserver.audit import AuditEntry
from orchestr8.master.apiserver.connection_pool import ConnectionPool
from orchestr8.master.apiserver.fairness.executor import FairExecutor
from orchestr8.master.apiserver.messages import AnyResponse, Request, Response
from orchestr8.master.apiserver.own_routes import Call
from orchestr8.master.apiserver.stale import Staleness
from orchestr8.master.state.batches import TransactionStep
from orchestr8.master.state.master_host import AskMasterHost, MasterHost, MasterHostRequest
from orchestr8.pki.trust import Trust
from orchestr8.problems import Problem, RecentStatus
from orchestr8.raft.membership.members import MemberChange as MembersChange
from orchestr8.raft.membership.members import Members
from orchestr8.rpc.methods import StreamOpener
from orchestr8.rpc.methods.nodes import NodeUsage
from orchestr8.store.command import Key, Result, Txn
from orchestr8.store.view import Change, View
from orchestr8.util.clock import Clock
from orchestr8.util.names import NameGenerator


class ObjectHistory(Protocol):
    async def deleted_version(self, key: Key) -> bytes:
        """Return the JSON of an object whose last recorded change is its deletion, or else b""."""


class WatchStream(Protocol):
    """Async iterator over batches of changes. ``anext`` raises Expired if the reader falls too far behind.

    Every change up to ``revision`` that matches the watch has been delivered.
    """

    revision: int

    def __aiter__(self) -> WatchStream: ...
    async def __anext__(self) -> list[Change]: ...


class ApiStore(Protocol):
    """The replicated store. ``watch`` raises Expired if it cannot start at ``since_revision``."""

    @property
    def revision(self) -> int: ...
    def view(self) -> View: ...
    async def propose(self, txn: Txn) -> Result: ...
    async def read_barrier(self) -> int: ...
    def watch(self, since_revision: int, topic: Key | None = None) -> AbstractAsyncContextManager[WatchStream]: ...


class ClusterMasters(Protocol):
    """The cluster's masters and their membership (master/status/membership.py)."""

    async def describe(self) -> dict[str, Any]: ...
    def host_names(self) -> frozenset[str]: ...
    def fingerprint(self) -> str: ...
    async def change(self, change: MembersChange) -> Members: ...
    async def hand_over(self, to: str) -> None: ...


class AuditRecorder(Protocol):
    """The audit log (master/audit/log.py). ``record`` never blocks."""

    def record(self, entry: AuditEntry) -> None: ...


class PlannedRestart(NamedTuple):
    """The pods of one namespace that an operation is about to stop.

    ``change`` returns the step with which it replaces their template or volume. No advice names ``avoided_nodes``.
    """

    pods: Sequence[Pod]
    requester: Identity
    change: Callable[[View], TransactionStep] | None = None
    avoided_nodes: tuple[str, ...] = ()


async def _allow_restart(deps: ApiDeps, plan: PlannedRestart) -> None:
    pass


async def _no_usage() -> Mapping[str, NodeUsage]:
    return {}


async def _no_series(deps: FeatureDeps, problems: Iterable[Problem]) -> bytes:
    return b""


async def _no_status() -> RecentStatus:
    return RecentStatus(dt.datetime.min.replace(tzinfo=dt.UTC), {}, {})


async def _no_master_host(master: str, request: MasterHostRequest) -> MasterHost | None:
    return None


class RulesWaiter(Protocol):
    """Waits until the nodes route a namespace's Services to its ready pods (master/nodes/service_rules.py)."""

    async def __call__(self, namespace: str, silence_seconds: float = ...) -> None: ...


async def _no_confirmations(namespace: str, silence_seconds: float = RULES_SILENCE_SECONDS) -> None:
    await trio.sleep(silence_seconds)


class TokenVerifier(Protocol):
    """Authenticator for bearer tokens."""

    def __call__(self, token: str, since: dt.datetime | None = None, /) -> Identity | None:
        """Return the token's identity, or None if the token is invalid.

        A token that expired after ``since`` is still accepted. Raises Unauthenticated instead of returning None
        if the client should see the reason.
        """


@dataclass(frozen=True, slots=True, kw_only=True)
class FeatureDeps:
    """What a feature's routes and jobs need, unless they authenticate users or send API requests themselves.

    - ``masters`` lists and changes the masters.
    - ``recent_status_fn`` returns a cached status, which stays cheap however many clients poll it.
    - ``audit`` is None if audit logging is disabled.
    - ``ask_master_host`` inspects or reboots the host of a master.
    - ``predecessor_seen_fn`` returns when this master was last in contact with another leader, if ever.
    """

    store: ApiStore
    sessions: StreamOpener
    names: NameGenerator
    clock: Clock
    masters: ClusterMasters
    recent_status_fn: Callable[[], Awaitable[RecentStatus]] = field(default=_no_status)
    audit: AuditRecorder | None = None
    ask_master_host: AskMasterHost = field(default=_no_master_host)
    wait_for_rules: RulesWaiter = field(default=_no_confirmations)
    predecessor_seen_fn: Callable[[], dt.datetime | None] = field(default=lambda: None)


@dataclass(frozen=True, slots=True, kw_only=True)
class ApiDeps(FeatureDeps):
    """All dependencies of the API server.

    - ``trust`` holds the CAs, which also sign tokens, and rejects revoked certificates.
    - ``is_master(name)`` returns whether a name belongs to a master.
    - ``status_fn`` returns the cluster status as JSON-compatible data.
    - ``cluster_cidr`` and ``service_cidr`` look like "10.96.0.0/16", ``node_port_range`` like "30000-32767".
    - ``eviction_seconds`` is how long new pods tolerate an unreachable node.
    - ``ready_fn`` returns why this master is not ready, or "".
    - ``replaced_fn`` returns a message for clients if a recovery or restore has replaced this master, or "".
    - ``staleness_fn`` returns how stale this master's state may be, and ``quorum_fn`` whether writes are possible.
    - ``dashboard_fn`` serves /ui, without authentication.
    - ``store_metrics_fn`` returns the metrics of the store and its backups, and ``usage_fn`` each node's usage.
    - ``volume_series_fn`` returns the metrics of claims, given the cluster's problems.
    - ``quota_locks`` holds a lock for each namespace in which a write is charging quotas or disruption budgets.
    - ``charges_new_objects`` is unset only to create a pod that runs nothing, which is exempt from quotas.
    - ``connections`` holds the idle connections to webhooks and aggregated API servers.
    - ``routes`` serve /orchestr8/v1/NAME (own_routes.py).
    - ``before_update`` runs between the admission of an update and its write. It returns warnings, or None if it had
      nothing to do.
    - ``watch_revocations`` is called before a client's write (cluster_backups/revocations.py).
    - ``check_restart`` raises an error if pods would not start again (whatif/restarts.py). Call it before stopping any.
    - ``executor`` queues the requests of clients and background jobs. Without it, each handler has its own.
    - ``oidc`` verifies the tokens of single sign-on providers. ``verifier`` already includes it.
    - ``history`` is this master's History, whose class is in a higher layer (master/history/recorder.py).
    - ``real`` is set if ``store`` is only a copy (master/whatif/). Webhooks are called through it, as dry runs.
    """

    verifier: TokenVerifier
    trust: Trust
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
    volume_series_fn: Callable[[FeatureDeps, Iterable[Problem]], Awaitable[bytes]] = field(default=_no_series)
    usage_fn: Callable[[], Awaitable[Mapping[str, NodeUsage]]] = field(default=_no_usage)
    quota_locks: WeakValueDictionary[str, trio.Lock] = field(default_factory=WeakValueDictionary)
    charges_new_objects: bool = True
    connections: ConnectionPool = field(default_factory=ConnectionPool)
    before_update: Callable[[ApiDeps, Object, Object], Awaitable[list[str] | None]] | None = None
    check_restart: Callable[[ApiDeps, PlannedRestart], Awaitable[None]] = field(default=_allow_restart)
    watch_revocations: Callable[[Identity, str], Callable[[], Awaitable[str]] | None] | None = None
    executor: FairExecutor | None = None
    oidc: OidcAuthenticator | None = None
    history: ObjectHistory | None = None
    real: ApiDeps | None = None
    routes: Mapping[str, OwnRoute] = field(default_factory=dict)


OwnRoute = Callable[[ApiDeps, Call], Awaitable[AnyResponse]]


@dataclass(frozen=True, slots=True)
class AdminRoute:
    """A route that acts on the whole cluster, so the caller needs an RBAC rule for its path."""

    answer: OwnRoute

    async def __call__(self, deps: ApiDeps, call: Call) -> AnyResponse:
        call.require_path()
        return await self.answer(deps, call)
