"""Start the controllers, and the other tasks that only the leader runs."""

from __future__ import annotations

import functools
from collections.abc import Awaitable, Callable, Coroutine, Iterable, Mapping
from typing import Any

import trio

from orchestr8.api.application import STORED_KIND as APPLICATION_KIND
from orchestr8.api.operation import STORED_KIND
from orchestr8.config import MasterSettings
from orchestr8.error_boundary import run_with_restarts
from orchestr8.master.apiserver.admission.own_writes import OwnWriteAdmission
from orchestr8.master.apiserver.aggregation.availability import check_availability
from orchestr8.master.apiserver.aggregation.client import ExtensionClient
from orchestr8.master.apiserver.deps import ApiDeps
from orchestr8.master.apiserver.fairness.queues import PriorityLevel, RequestFlow
from orchestr8.master.apiserver.versions.storage_migration import run_migrations
from orchestr8.master.applications.controller import APPLICATION_CONTROLLER
from orchestr8.master.autoscaler.loop import run_autoscaler
from orchestr8.master.clones.jobs import CLONE_JOBS
from orchestr8.master.cluster_backups.images import IMAGE_JOBS
from orchestr8.master.context import MasterContext
from orchestr8.master.controller_registry import ControllerSettings, run_controllers
from orchestr8.master.controllers.network.kubernetes_service import maintain_kubernetes_service
from orchestr8.master.controllers.node.failure_detector import NO_HOST_EVIDENCE, HostEvidenceSource
from orchestr8.master.drain.maintenance import MAINTENANCE_JOBS
from orchestr8.master.ingress.acme.issuer import run_issuer
from orchestr8.master.migrations.runner import keep_migrated
from orchestr8.master.nodes.heartbeats import StallAwareHeartbeats
from orchestr8.master.nodes.host_probes import HostProber
from orchestr8.master.nodes.service import NodeService
from orchestr8.master.operations.requested import OperationType, requested_operations
from orchestr8.master.operations.runner import JobSource, LeaderJob, run_operations
from orchestr8.master.sleep.controller import SLEEP_CONTROLLER
from orchestr8.master.sources.leader import run_sources
from orchestr8.master.state.sleep import has_sleepers
from orchestr8.master.storage.jobs import STORAGE_JOBS
from orchestr8.master.trust.keeper import TrustKeeper
from orchestr8.master.trust.leader import run_rotations
from orchestr8.raft.leadership import Leadership
from orchestr8.raft.store import ReplicatedStore


def _import_operation_types() -> Mapping[str, OperationType]:
    from orchestr8.master.operation_types import OPERATION_TYPES

    return OPERATION_TYPES


def _application_jobs(deps: ApiDeps) -> Iterable[LeaderJob]:
    from orchestr8.master.applications.edits import application_jobs

    return application_jobs(deps)


def _site_check_jobs(deps: ApiDeps) -> Iterable[LeaderJob]:
    from orchestr8.master.applications.site_checks import site_check_jobs

    return site_check_jobs(deps)


def _sleep_jobs(deps: ApiDeps) -> Iterable[LeaderJob]:
    if not deps.store.view().derived(frozenset({"Deployment"}), has_sleepers):
        return ()
    from orchestr8.master.sleep.keeper import sleep_jobs

    return sleep_jobs(deps)


JOB_SOURCES = (
    requested_operations(_import_operation_types),
    *STORAGE_JOBS,
    *CLONE_JOBS,
    IMAGE_JOBS,
    MAINTENANCE_JOBS,
    JobSource("the edit of an application", _application_jobs, (APPLICATION_KIND,), subjects=(APPLICATION_KIND,)),
    JobSource("the checks of the sites", _site_check_jobs, subjects=(APPLICATION_KIND, STORED_KIND)),
    JobSource("the sleep of applications", _sleep_jobs, (APPLICATION_KIND,), subjects=(APPLICATION_KIND,)),
)


def leader_tasks(
    settings: MasterSettings,
    context: MasterContext,
    keeper: TrustKeeper,
    store: ReplicatedStore,
    nodes: NodeService,
    deps: ApiDeps,
) -> Callable[[Leadership], Awaitable[None]]:
    """Return the function that runs the leader's tasks for one leadership term."""
    ranges = ControllerSettings(
        cluster_cidr=settings.network.cluster_cidr,
        service_cidr=settings.network.service_cidr,
        node_port_range=settings.network.node_port_range,
        eviction_seconds=settings.master.eviction_seconds,
        trust=keeper.trust,
    )

    maintain_service = functools.partial(
        maintain_kubernetes_service, api_port=settings.master.api_port, service_cidr=settings.network.service_cidr
    )

    admission = OwnWriteAdmission(deps)

    async def lead(leadership: Leadership) -> None:
        async with trio.open_nursery() as nursery:

            def start_queued(job: Callable[..., Coroutine[Any, Any, None]], *arguments: object) -> None:
                nursery.start_soon(_run_queued, deps, job, *arguments)

            await nursery.start(keep_migrated, leadership, store, context.names)
            if context.web is not None:
                start_queued(run_issuer, leadership, store, context.clock, context.names, context.web)
            extensions = ExtensionClient(deps)
            start_queued(check_availability, leadership, deps, extensions)
            start_queued(
                run_autoscaler,
                leadership,
                store,
                context.clock,
                context.names,
                nodes.usage,
                extensions.get,
                admission.admit,
            )
            nursery.start_soon(run_rotations, keeper, nodes.workers)
            start_queued(run_migrations, leadership, deps)
            start_queued(run_operations, leadership, deps, JOB_SOURCES)
            if context.read_commit is not None:
                internal_cidrs = (ranges.cluster_cidr, ranges.service_cidr)
                start_queued(run_sources, leadership, deps, context.read_commit, internal_cidrs)
            nursery.start_soon(maintain_service, leadership, store, context.clock, context.names)
            hosts: HostEvidenceSource = NO_HOST_EVIDENCE
            if context.ping is not None:
                hosts = prober = HostProber(
                    store, nodes.heartbeats, nodes.workers, context.ping, context.rng, context.probe_worker
                )
                nursery.start_soon(prober.run)
            heartbeats = StallAwareHeartbeats(nodes.heartbeats, trio.current_time)
            await run_controllers(
                leadership,
                store,
                context.clock,
                context.names,
                heartbeats,
                ranges,
                admission.admit_plan,
                hosts,
                APPLICATION_CONTROLLER,
                SLEEP_CONTROLLER,
            )

    return lead


async def _run_queued(deps: ApiDeps, job: Callable[..., Coroutine[Any, Any, None]], *arguments: object) -> None:
    """Run a job that scans users' objects in its own fair queue, so that it takes turns with requests.

    An error that the job has not confined to one object restarts the job.
    """
    assert deps.executor is not None
    flow = RequestFlow(PriorityLevel.CONTROLLERS, f"system:job:{job.__qualname__}")
    await deps.executor.run(flow, run_with_restarts(job.__qualname__, job, *arguments), refusable=False)
