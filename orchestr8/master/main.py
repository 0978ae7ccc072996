"""Entry point of a master. Read ``serve_master`` from top to bottom for an overview.

``run_master`` sets up the host resources (certificates, TLS, disk, clock, randomness). ``serve_master`` runs the same
task tree in production and in simulation. When the service is stopped, both return after leadership has been
transferred and in-flight requests have completed. An unexpected error terminates the process, unless a task that
handles users' objects confines it (error_boundary.py).
"""

from __future__ import annotations

import contextlib
import datetime as dt
import functools
import random
from collections.abc import Awaitable
from dataclasses import replace
from pathlib import Path
from typing import Any, Protocol

import trio
from msgspec.structs import asdict

from orchestr8 import limits
from orchestr8.backup.manager import BackupManager
from orchestr8.backup.peers import BackupPeers
from orchestr8.backup.protocols import BackupLocation
from orchestr8.config import MasterSettings, own_rpc_address
from orchestr8.doctor.exchange import Instruments
from orchestr8.error_boundary import run_with_restarts
from orchestr8.errors import Unauthenticated, Unavailable
from orchestr8.master.access.identity import Identity
from orchestr8.master.access.oidc.authenticator import OidcAuthenticator
from orchestr8.master.access.service_accounts import verify_token
from orchestr8.master.apiserver.admission.own_writes import OwnWriteAdmission
from orchestr8.master.apiserver.deps import AdminRoute, ApiDeps, OwnRoute
from orchestr8.master.apiserver.fairness.executor import FairExecutor
from orchestr8.master.apiserver.kubelet_access import kubelet_access_service
from orchestr8.master.apiserver.oidc_client import request_provider
from orchestr8.master.apiserver.owner_groups import ChangeOwner, follow_owner_groups
from orchestr8.master.apiserver.server import serve_api
from orchestr8.master.apiserver.stale import Staleness
from orchestr8.master.audit.log import open_log
from orchestr8.master.audit.search import AuditSearch
from orchestr8.master.cluster_backups.revocations import RevocationGuard
from orchestr8.master.cluster_backups.route import BackupHandler
from orchestr8.master.cluster_backups.target_owner import GuardedStreams
from orchestr8.master.context import MasterContext
from orchestr8.master.controllers.network.kubernetes_service import api_server_names
from orchestr8.master.dashboard.sessions import BrowserSessions
from orchestr8.master.drill import closed_if_drill
from orchestr8.master.history.recorder import History
from orchestr8.master.ingress.acme.client import web_request
from orchestr8.master.leader_tasks import leader_tasks
from orchestr8.master.migrations.runner import migrate
from orchestr8.master.nodes.host_probes import is_worker_listening
from orchestr8.master.nodes.mirror_pods import mirror_pod_service
from orchestr8.master.nodes.pod_certificates import pod_certificate_service
from orchestr8.master.nodes.service import NodeService
from orchestr8.master.nodes.tokens import node_token_service
from orchestr8.master.notifications import crash_logs
from orchestr8.master.notifications.notifier import Notifier, deliver_over_network
from orchestr8.master.notifications.route import NotificationRoute
from orchestr8.master.route_table import route_table
from orchestr8.master.scheduler.loop import run_scheduler
from orchestr8.master.sources import record as source_record
from orchestr8.master.sources.git import read_commit
from orchestr8.master.sources.programs import check_program
from orchestr8.master.state.encryption import StateEncryption
from orchestr8.master.state.lock import exclusive_state
from orchestr8.master.state.predecessor import Predecessor
from orchestr8.master.state.protocols import MasterStreams
from orchestr8.master.state.record_keys import CHANNEL_OWNER_PREFIX, SOURCE_PREFIX
from orchestr8.master.status import report, store_health
from orchestr8.master.status.cluster_status import ApiPortChecks, ClockChecks, ClusterStatus, probe_port
from orchestr8.master.status.doctor import ClusterDoctor
from orchestr8.master.status.issuer_checks import IssuerChecks
from orchestr8.master.status.membership import MasterMembership
from orchestr8.master.status.reboot_check import RebootCheck, own_rebooter, read_reboot_reason
from orchestr8.master.status.store_health import record_lost_writes, record_store_events
from orchestr8.master.storage.health.failover_forecast import FailoverChecks
from orchestr8.master.storage.health.metrics import volume_series
from orchestr8.master.storage.purges import audit_purge
from orchestr8.master.storage.restore_points.automatic import snapshot_before_update
from orchestr8.master.trust.keeper import TrustKeeper
from orchestr8.master.trust.operations import CertificateOperations
from orchestr8.master.trust.tls import MasterTls
from orchestr8.master.upgrade.driver import drive_upgrades
from orchestr8.master.upgrade.endpoints import UpgradeHandler
from orchestr8.master.upgrade.hosts import ClusterHosts
from orchestr8.master.upgrade.older_hosts import refuse_unsupported_trial
from orchestr8.master.whatif.restarts import check_restart
from orchestr8.pki.certificate_service import CertificateService
from orchestr8.pki.encryption_keys import FIRST, EncryptionKeys
from orchestr8.pki.join_tokens import BootstrapTokens
from orchestr8.pki.trust import Trust
from orchestr8.raft.files.disk import DirectoryDisk
from orchestr8.raft.files.encrypted import EncryptedDisk
from orchestr8.raft.files.journal import last_written
from orchestr8.raft.membership.members import RaftSettings
from orchestr8.raft.membership.rejoin import run_and_reopen
from orchestr8.raft.startup import open_store
from orchestr8.raft.store import ReplicatedStore
from orchestr8.rpc.connection import connect
from orchestr8.rpc.ping import is_reachable
from orchestr8.rpc.server import serve
from orchestr8.rpc.service import RpcService
from orchestr8.supervise import Lifetime
from orchestr8.upgrade.inbox import Inbox, host_service
from orchestr8.upgrade.messages import MASTER
from orchestr8.util.clock import Clock
from orchestr8.util.names import NameGenerator, host_port, system_name_generator
from orchestr8.util.wakeup import next_tick

_QUORUM_WAIT_SECONDS = 10.0  # how long readiness waits for a quorum; the first master must not wait forever
_STATUS_LINE_SECONDS = 5.0

# The records that name a user in whose name the masters act later.
OWNER_RECORDS: dict[str, ChangeOwner] = {
    SOURCE_PREFIX: source_record.change_owner,
    CHANNEL_OWNER_PREFIX: crash_logs.change_owner,
}


class ServeApi(Protocol):
    """Function that serves the API until ``stopping`` is set, and reports started once it is listening."""

    def __call__(
        self, deps: ApiDeps, *, stopping: trio.Event, task_status: trio.TaskStatus[Any]
    ) -> Awaitable[None]: ...


async def run_master(settings: MasterSettings, lifetime: Lifetime) -> None:
    """Run a master on this host until ``lifetime`` stops it. Raises ConfigError if the host was never set up."""
    clock, rng = Clock(), random.SystemRandom()
    data_dir = Path(settings.master.data_dir)
    addresses = (settings.master.address, settings.master.name, *api_server_names(settings.network.service_cidr))
    tls = await trio.to_thread.run_sync(MasterTls, data_dir / "pki", settings.master.name, addresses, clock)

    async def api(deps: ApiDeps, *, stopping: trio.Event, task_status: trio.TaskStatus[Any]) -> None:
        await serve_api(
            deps, tls.api, settings.master.listen, settings.master.api_port, stopping=stopping, task_status=task_status
        )

    backup_location = BackupLocation.from_settings(settings)
    audit = open_log(settings.master.audit, data_dir / "audit")

    async def run_once() -> None:
        written_at = await trio.to_thread.run_sync(last_written, data_dir / "raft")
        keys = await trio.to_thread.run_sync(EncryptionKeys, data_dir / "pki", rng)
        if written_at is None:
            await trio.to_thread.run_sync(keys.ensure_generation, FIRST)
        async with DirectoryDisk(data_dir / "raft") as plain, DirectoryDisk(data_dir / "history") as history:
            disk = EncryptedDisk(plain, keys)
            encryption = StateEncryption(disk, keys)
            context = MasterContext(
                tls.network,
                disk,
                clock,
                system_name_generator(),
                rng,
                backup_location,
                written_at,
                web_request,
                audit,
                encryption,
                is_reachable,
                probe_port,
                Instruments.of(settings.master.name, master=settings.master),
                trust_storage=tls,
                inbox=Inbox(MASTER),
                read_commit=read_commit,
                deliver=deliver_over_network,
                history=EncryptedDisk(history, keys),
                reboot_reason=read_reboot_reason,
                rebooter=own_rebooter(),
                probe_worker=is_worker_listening,
                check_program=check_program,
            )
            await serve_master(settings, closed_if_drill(context), tls.trust, lifetime, api=api)

    with exclusive_state(data_dir):
        async with trio.open_nursery() as nursery:
            await nursery.start(clock.watch_steps, data_dir / "clock")
            nursery.start_soon(tls.renew_when_due, rng)
            await run_and_reopen(run_once)
            nursery.cancel_scope.cancel()


async def serve_master(
    settings: MasterSettings, context: MasterContext, trust: Trust, lifetime: Lifetime, *, api: ServeApi
) -> None:
    """Run the task tree of a master."""
    me = settings.master.name
    members = {**settings.members, me: own_rpc_address(settings)}
    rpc_service = RpcService()
    raft_settings = RaftSettings(node_id=me, members=members)
    async with open_store(
        raft_settings, context.network, context.disk, context.rng, rpc_service, context.clock
    ) as store:
        nodes = NodeService(
            store,
            me=me,
            members=store.members().joined_addresses,
            history=lambda: store.members().history,
            outlasted_epoch=store.outlasted_epoch,
            dial=lambda address: connect(context.network, address, rpc_service),
            clock=context.clock,
            names=context.names,
            rng=context.rng,
            service_cidr=settings.network.service_cidr,
        )
        tokens = BootstrapTokens(Path(settings.master.data_dir) / "bootstrap-tokens")
        backups = _backups(context, trust, store, me, rpc_service)
        recovery_key = backups.keeper.key_sync.text if backups is not None else str
        masters = MasterMembership(
            store, lambda: report.with_disk_age(store.status(), context.written_at, context.clock.now())
        )
        certificate_service = CertificateService(
            trust, masters, store, context.clock, context.names, tokens, recovery_key, asdict(settings.network)
        )
        clocks = ClockChecks(me, context.clock, nodes.workers.ask_masters)
        rpc_service.include(nodes.service)
        rpc_service.include(certificate_service.service())
        rpc_service.include(clocks.service())
        if context.encryption is not None:
            rpc_service.include(context.encryption.service(me))
        keeper = TrustKeeper(trust, store, nodes.workers, context.trust_storage, context.clock, context.names)
        rpc_service.include(keeper.service())
        failover = FailoverChecks(context.clock)
        deps = _api_deps(settings, context, keeper, store, masters, nodes, clocks, failover, backups, rpc_service)
        admission = OwnWriteAdmission(deps)
        nodes.admit, nodes.audit_purge = admission.admit, functools.partial(audit_purge, deps)
        rpc_service.include(node_token_service(store, trust, context.clock, context.names, admission.admit_token))
        rpc_service.include(pod_certificate_service(store, context.clock, context.names, admission.admit))
        rpc_service.include(mirror_pod_service(store, context.clock, context.names, admission.admit))
        keys_dir = Path(settings.master.data_dir) / "pki" / "oidc"
        oidc = OidcAuthenticator(store, trust, context.clock, functools.partial(request_provider, deps), keys_dir)
        deps = with_oidc(deps, oidc)
        others = MasterStreams(lambda: store.members().members.keys() - {me}, nodes.workers.open_master_stream)
        issuers = IssuerChecks(me, oidc, others)
        rpc_service.include(issuers.service())
        routes: dict[str, OwnRoute] = {
            "issuers": issuers.answer,
            "certificates": AdminRoute(CertificateOperations(keeper, nodes.workers, context.names).answer),
        }
        if backups is not None:
            routes["backups"] = AdminRoute(backups.answer)
        if context.instruments is not None:
            doctor = ClusterDoctor(
                store, nodes.workers, context.clock, context.instruments, settings.master.api_port, issuers
            )
            rpc_service.include(doctor.service())
            routes["doctor"] = AdminRoute(doctor.answer)
        rpc_service.include(kubelet_access_service(deps))
        server = f"https://{host_port(settings.master.address, settings.master.api_port)}"
        sessions = BrowserSessions(deps, server, context.rng, nodes.workers.ask_masters)
        rpc_service.include(sessions.service())
        deps = replace(deps, verifier=sessions.verify, dashboard_fn=sessions.answer_page)
        history = History(store, context.clock, context.history)
        audit = AuditSearch(me, settings.master.audit, Path(settings.master.data_dir) / "audit", others)
        rpc_service.include(history.service())
        rpc_service.include(audit.service())
        routes |= route_table(sessions, history, audit, settings.network.cluster_cidr)
        predecessor = Predecessor(store, context.clock)
        deps = replace(deps, routes=routes, history=history, predecessor_seen_fn=predecessor.seen_at)
        async with trio.open_nursery() as nursery:
            if context.inbox is not None:
                hosts = ClusterHosts(store, nodes.workers, context.inbox)
                rpc_service.include(host_service(context.inbox))
                manager = backups.keeper if backups is not None else None
                routes["upgrade"] = AdminRoute(
                    UpgradeHandler(store, hosts, manager, context.names, context.clock).answer
                )
                nursery.start_soon(drive_upgrades, store, hosts, context.names)
            if context.deliver is not None:
                ranges = (settings.network.cluster_cidr, settings.network.service_cidr)
                notifier = Notifier(deps, context.deliver, me, server, ranges)
                routes["notifications"] = NotificationRoute(notifier).answer
                nursery.start_soon(store.while_leading, notifier.lead)
                nursery.start_soon(notifier.watch_quorum, lambda: report.quorum_problem(store.status()))
            if context.audit is not None:
                nursery.start_soon(context.audit.run)
            other_files = []
            if context.history is not None:
                nursery.start_soon(history.run, others)
                other_files.append(functools.partial(history.reencrypt, context.history.outdated))
            if context.encryption is not None:
                nursery.start_soon(context.encryption.run, store, *other_files)
            if backups is not None:
                nursery.start_soon(backups.run)
            rpc_address = host_port(settings.master.listen, settings.master.rpc_port)
            await nursery.start(serve, context.network, rpc_address, rpc_service, nodes.on_connection, keeper)
            nursery.start_soon(keeper.run)
            nursery.start_soon(deps.connections.run)
            nursery.start_soon(oidc.run)
            nursery.start_soon(predecessor.run)
            if context.read_commit is not None or context.deliver is not None:
                nursery.start_soon(
                    run_with_restarts, "the update of owners", follow_owner_groups, deps, oidc.logins, OWNER_RECORDS
                )
            nursery.start_soon(nodes.run)
            nursery.start_soon(run_with_restarts, "the failover forecast", failover.run)
            nursery.start_soon(record_store_events, store, context.clock, context.names)
            nursery.start_soon(record_lost_writes, store, context.clock, context.names)
            nursery.start_soon(masters.follow, nodes.set_members)
            if context.inbox is not None:
                await refuse_unsupported_trial(store, context.inbox)
            nursery.start_soon(run_scheduler, store, context.clock, context.names, admission.admit)
            nursery.start_soon(store.while_leading, leader_tasks(settings, context, keeper, store, nodes, deps))
            api_stopped = trio.Event()
            api_stopping = trio.Event()

            async def run_api(task_status: trio.TaskStatus[Any]) -> None:
                await api(deps, stopping=api_stopping, task_status=task_status)
                api_stopped.set()

            await nursery.start(run_api)
            nursery.start_soon(_report_readiness, store, context.names, lifetime)
            await lifetime.stopping.wait()
            await store.transfer_leadership()
            api_stopping.set()
            await api_stopped.wait()
            nursery.cancel_scope.cancel()


def with_oidc(deps: ApiDeps, oidc: OidcAuthenticator) -> ApiDeps:
    """Accept ID tokens too. The cluster's own tokens are tried first, so they never depend on a provider."""

    def verify(token: str, since: dt.datetime | None = None) -> Identity | None:
        if (identity := deps.verifier(token, since)) is not None:
            return identity
        user = oidc.verify(token, since)
        return user.identity.with_login(user.issuer, user.issued_at) if user is not None else None

    return replace(deps, verifier=verify, oidc=oidc)


def _backups(
    context: MasterContext, trust: Trust, store: ReplicatedStore, me: str, rpc_service: RpcService
) -> BackupHandler | None:
    if context.backups is None:
        return None
    manager = BackupManager(
        store, context.backups, trust, me, clock=context.clock, names=context.names, rng=context.rng
    )
    peers = BackupPeers(manager, lambda address: connect(context.network, address, rpc_service))
    rpc_service.include(peers.service())
    backups = BackupHandler(manager, peers, context.names, context.clock)
    rpc_service.include(backups.copier.service())
    return backups


def _api_deps(
    settings: MasterSettings,
    context: MasterContext,
    keeper: TrustKeeper,
    store: ReplicatedStore,
    masters: MasterMembership,
    nodes: NodeService,
    clocks: ClockChecks,
    failover: FailoverChecks,
    backups: BackupHandler | None,
    rpc_service: RpcService,
) -> ApiDeps:
    def verify(token: str, since: dt.datetime | None = None) -> Identity | None:
        try:
            return verify_token(
                keeper.trust.authorities, token, store.view(), context.clock.now(), since=since
            ).identity
        except Unauthenticated:
            return None

    port, probe = settings.master.api_port, context.knock
    api_ports = ApiPortChecks(store.node_id, port, probe) if probe is not None else None
    manager = backups.keeper if backups is not None else None
    reboots = RebootCheck(store, nodes.workers, context.reboot_reason, context.rebooter)
    rpc_service.include(reboots.service())
    cluster_status = ClusterStatus(
        store,
        masters,
        nodes,
        context.clock,
        clocks,
        api_ports,
        context.encryption,
        manager,
        keeper,
        context.ping,
        failover,
        reboots,
        context.check_program,
        asdict(settings.network),
    )
    rpc_service.include(cluster_status.service())
    return ApiDeps(
        store=store,
        sessions=GuardedStreams(nodes.workers, backups.owner) if backups is not None else nodes.workers,
        names=context.names,
        clock=context.clock,
        verifier=verify,
        trust=keeper.trust,
        store_metrics_fn=lambda: (
            store_health.metrics(store.status()) + (backups.metrics() if backups is not None else "")
        ),
        volume_series_fn=volume_series,
        masters=masters,
        is_master=lambda name: name in store.members().members,
        status_fn=cluster_status.report,
        recent_status_fn=cluster_status.recent,
        cluster_cidr=settings.network.cluster_cidr,
        service_cidr=settings.network.service_cidr,
        node_port_range=settings.network.node_port_range,
        eviction_seconds=settings.master.eviction_seconds,
        usage_fn=nodes.usage,
        ready_fn=lambda: report.why_not_ready(store.status(), store.view()),
        replaced_fn=store.why_replaced,
        quorum_fn=lambda: report.has_quorum(store.status()),
        staleness_fn=lambda: Staleness(
            store.node_id, report.state_age_seconds(store.last_contact_seconds, context.written_at, context.clock.now())
        ),
        audit=context.audit,
        ask_master_host=reboots.ask,
        wait_for_rules=nodes.rules.wait_for_namespace,
        before_update=snapshot_before_update,
        check_restart=functools.partial(check_restart, trio.Semaphore(limits.WHATIF_AT_ONCE)),
        watch_revocations=RevocationGuard(store, backups.copier.copy_now).watch if backups is not None else None,
        executor=FairExecutor(context.clock.processor_seconds),
    )


async def _report_readiness(store: ReplicatedStore, names: NameGenerator, lifetime: Lifetime) -> None:
    """Report readiness once this master has caught up with all acknowledged writes, or if there is no quorum."""
    with trio.move_on_after(_QUORUM_WAIT_SECONDS), contextlib.suppress(Unavailable):
        await store.read_barrier()
        await migrate(store, store.propose, names)  # during an upgrade, the leader is the last to know the migrations
    line = report.one_line(store.status(), store.view())
    lifetime.ready(line)
    while True:
        await trio.sleep_until(next_tick(_STATUS_LINE_SECONDS))
        new_line = report.one_line(store.status(), store.view())
        if new_line != line:
            line = new_line
            lifetime.status(new_line)
