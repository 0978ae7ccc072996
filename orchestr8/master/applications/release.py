"""The procedure of a release: plan, snapshot, release command, rollout, check, and then the followers.

The operation commits once its images exist and the API has accepted every object in a dry run. From then on each step
is recorded (state.py), and a failure is undone (undo.py).
"""

from __future__ import annotations

from collections.abc import Iterable
from functools import partial
from typing import Any

from msgspec.structs import replace

from orchestr8.api.operation import RESULT
from orchestr8.api.patch import MERGE_PATCH
from orchestr8.api.pods.pod import Probe
from orchestr8.api.well_known import BROKEN_BY_MIGRATION, RESTART_POLICY
from orchestr8.api.workloads.replicas import Deployment
from orchestr8.applications.followers import updated_follower
from orchestr8.applications.hosts import HostChange, ingress_hosts, removes_host
from orchestr8.applications.objects import Document, main_container
from orchestr8.applications.plan import ObjectKey, PlannedWorkload, ReleasePlan, object_key
from orchestr8.applications.release_request import ReleaseResult
from orchestr8.applications.update import CLAIM
from orchestr8.compose.from_docker.images import imports_name
from orchestr8.errors import Orchestr8Error
from orchestr8.master.applications import command, followers, rollout
from orchestr8.master.applications.claims import create_with_data
from orchestr8.master.applications.facts import warn_about_unapplied_values
from orchestr8.master.applications.last_served import has_served, with_last_served_version
from orchestr8.master.applications.planners.database import restart_clients, warn_about_database
from orchestr8.master.applications.planners.selection import planner_for
from orchestr8.master.applications.pods import Workload
from orchestr8.master.applications.preparation import prepare_release
from orchestr8.master.applications.released_versions import record_versions_step
from orchestr8.master.applications.restore_points import back_up_claims, take_snapshots
from orchestr8.master.applications.session import ReleaseSession
from orchestr8.master.applications.site import ReleaseSites
from orchestr8.master.applications.state import ReleaseStage, ReleaseState, load_state, store_state
from orchestr8.master.applications.undo import describe_kept_options, restarted
from orchestr8.master.applications.undo_objects import mark_revision
from orchestr8.master.applications.waiting import TemplateReplaced, WorkloadWaiter, describe_rollout
from orchestr8.master.applications.watch import read_earlier_share, watch_step
from orchestr8.master.applications.writing import PlanWriter, remove_objects
from orchestr8.master.ingress.outages import end_outage
from orchestr8.master.operations.requested import OperationFailed, OperationRun, is_transient
from orchestr8.master.sources.branches import combined_step
from orchestr8.master.state.object_state import pods_of


class _Release:
    """The steps after the commit."""

    def __init__(self, session: ReleaseSession, state: ReleaseState, sites: ReleaseSites) -> None:
        self._session, self._run, self._state, self._sites = session, session.run, state, sites
        self._planner = planner_for(session, session.request, state)
        self._writer = PlanWriter(session, self._plan)
        self._waiter = WorkloadWaiter(session, state.project.workloads if state.project else (), state.restarted)

    async def perform(self) -> None:
        if self._state.has_restore_point:
            self._session.skip_automatic_snapshots()
        steps = {
            ReleaseStage.SNAPSHOTTED: self._snapshot,
            ReleaseStage.COMMAND_STARTED: self._start_command,
            ReleaseStage.COMMAND_SUCCEEDED: self._finish_command,
            ReleaseStage.WRITTEN: self._write_application,
            ReleaseStage.CHECKED: self._roll_out_and_check,
        }
        try:
            for stage, step in steps.items():
                if self._state.stage < stage:
                    self._run.check_cancelled()
                    self._session.start_timeout()
                    await step()
                    await self._save(stage=stage)
            if self._state.main:
                await self._update_followers()
                await self._written_deployment()  # the followers may have taken minutes
        except TemplateReplaced:
            await self._save(previous=[], created=[])  # an undo would discard the other client's change
            raise
        await self._clean_up()
        state = self._state
        watch = watch_step(self._session, self._state)
        await self._run.succeed(
            ReleaseResult(
                image=state.image,
                host=self._sites.host,
                site=state.site,
                is_new_site=state.is_new_site,
                added_sites=state.added_sites,
            ),
            lambda view: combined_step(*filter(None, (watch, record_versions_step(self._session, state, view)))),
        )

    async def _snapshot(self) -> None:
        """Take the restore point before a migration. Without one, the change of an image takes it."""
        session, state = self._session, self._state
        if state.restore_point is not None:  # a backup takes long, so the old pod serves meanwhile
            await back_up_claims(session, await self._plan())
            session.start_timeout()
        for each in (await self._plan()).shared if state.restored else ():  # the restore point must have this data
            if each["kind"] == CLAIM and (data := state.restored.get(each["metadata"]["name"])):
                await create_with_data(session, each, data)
                session.start_timeout()
        if state.stops_pods:
            await self._run.write(stops_target=state.was_available, main_workload=state.main)
            await session.change("Deployment", state.main, lambda live: live | {"spec": live["spec"] | {"replicas": 0}})
            await rollout.wait_until_stopped(session, state.main)
        if state.restore_point is not None and await take_snapshots(session, await self._plan(), state.restore_point):
            session.skip_automatic_snapshots()
            self._state = replace(state, has_restore_point=True)

    async def _start_command(self) -> None:
        """Create what the workloads share. If there is a release command, start what it needs, and then itself."""
        session, plan = self._session, await self._plan()
        await remove_objects(session, plan.stopped)
        if plan.shared:
            await self._writer.write(lambda plan: plan.shared)
        if self._state.runs_command:
            await self._start_workloads(plan.prerequisites())
            await self._waiter.wait_for_dependencies(plan.workload(plan.main_key))
            await rollout.wait_for_databases(session)
            await command.start_command(session, (await self._plan()).main_deployment())

    async def _finish_command(self) -> None:
        session, state = self._session, self._state
        if state.runs_command:
            await command.wait_for_command(session)
        # Other clients may have changed a container's objects by now, and an undo must not discard that. Admission
        # refuses such changes to a project, some of whose objects the release has already written.
        previous = []
        for earlier in state.previous if state.project is None else ():
            latest = await session.find(*object_key(earlier)) or earlier
            if object_key(earlier) == ("Deployment", state.main):
                if state.stops_pods and not latest["spec"]["replicas"]:
                    latest["spec"]["replicas"] = earlier["spec"]["replicas"]
                if has_served(session.view, latest):  # it may have been scaled up since the release began
                    state = replace(state, was_available=True)
                if state.was_available and latest["spec"]["template"] == earlier["spec"]["template"]:
                    latest = with_last_served_version(session.view, latest)
            previous.append(latest)
        self._state = replace(state, previous=previous or state.previous)

    async def _write_application(self) -> None:
        session, state, plan = self._session, self._state, await self._plan()
        if state.runs_command:
            await command.stop_command(session)
        if self._run.is_resumed:  # a leader of version 0.2 has not written these yet
            await self._writer.write(lambda plan: plan.shared)
        await self._start_workloads(plan.workloads)
        if state.main:
            self._state = replace(state, template=self._writer.written[plan.main_key]["spec"]["template"])
        if state.project is None:  # a project's site may move to a service that is not ready yet
            # Otherwise another namespace could take a removed name before an undo.
            waits = state.was_available and removes_host(state.hosts, state.find_previous("Ingress", state.ingress))
            await self._writer.write(
                lambda plan: (each for each in plan.site if each["kind"] != "Ingress" or not waits)
            )

    async def _start_workloads(self, workloads: Iterable[PlannedWorkload]) -> None:
        for each in workloads:
            if each.key in self._writer.written:
                continue
            await self._waiter.wait_for_dependencies(each)
            is_stopped = self._state.breaks_previous and each.key == ("Deployment", self._state.main)
            for needed in (await self._plan()).prerequisites() if is_stopped else ():
                await self._waiter.wait(needed.key)  # its old pods must not get the held requests
            await remove_objects(self._session, each.replaces)
            if each.key not in self._state.restarted:
                if self._session.request.up is None:  # `up` would take the new pod's first moment for a success
                    await rollout.retry_failed_pods(self._session, each.key)
            elif each.key[0] == "Job":  # it may be a migration
                await rollout.wait_for_databases(self._session)
            await self._writer.write(partial(_objects_of, each.key))
            if is_stopped and (before := self._state.find_previous(*each.key)) and self._state.project:
                await self._session.change(*each.key, partial(restarted, before=before))  # an autoscaler stays at zero

    async def _roll_out_and_check(self) -> None:
        session, state, plan = self._session, self._state, await self._plan()
        ready: dict[ObjectKey, Workload] = {}
        # A service may crash while a later one starts, so the earlier ones are checked again.
        for key in (each.key for each in (*plan.workloads, *plan.workloads[:-1])):
            ready[key] = await self._waiter.wait(key, template=state.template if key == plan.main_key else None)
        if any(object_key(each) not in self._writer.written for each in plan.site):
            await self._writer.write(lambda plan: plan.site)
        for each in plan.workloads:
            self._waiter.report(self._describe(each, ready[each.key]))
        for database in state.databases:
            await restart_clients(session, database.name, state)
            await warn_about_database(session, database.name, state)
        main = ready.get(plan.main_key)
        if isinstance(main, Deployment) and not main.spec.replicas:
            return
        if (state.changes_pods or state.stops_pods) and state.was_available:
            await rollout.wait_for_service_rules(session)
        containers = main.spec.template.spec.containers if main is not None else ()
        container = next((each for each in containers if each.name == state.main), next(iter(containers), None))
        if self._sites.host:
            await self._check_site(container.readiness_probe if container else None)
        elif container is not None and state.project is None:
            text = "It has no Service. If it listens on a port, add --port."
            if container.ports:
                address = f"{state.main}.{session.namespace}:{container.ports[0].container_port}"
                text = f"Pods can reach it at {address}. To serve HTTPS, add --host."
            self._run.print(RESULT, text)

    def _describe(self, planned: PlannedWorkload, workload: Workload) -> str:
        session, name = self._session, planned.title
        if isinstance(workload, Deployment):
            if not workload.spec.replicas:
                start = f"orchestr8 scale deploy/{workload.metadata.name} -n {session.namespace} --replicas 1"
                return f"{name} has no replicas. To start it: {start}"
            may_finish = RESTART_POLICY in workload.spec.template.metadata.annotations
            if may_finish and planned.key not in self._state.restarted and not pods_of(session.view, workload):
                up = f"orchestr8 compose up --force-recreate {name} -n {session.namespace}"
                return f"{name} has finished; to run it again: {up}"
        return describe_rollout(workload)

    async def _check_site(self, probe: Probe | None) -> None:
        session, state, sites = self._session, self._state, self._sites
        # A name that was served before must not fail the release, as its DNS record may have moved elsewhere.
        known = (sites.host, *ingress_hosts(state.find_previous("Ingress", state.ingress)))
        added = {
            host: (await sites.wait_until_served(session, host))[0] for host in state.hosts.served if host not in known
        }
        for name, host in state.project.other_sites if state.project else ():
            if ("Ingress", name) in state.created or state.is_new_site or state.find_previous("Ingress", name):
                await (other := ReleaseSites(session, name)).check(HostChange(host))
                added[host], server_error = await other.wait_until_served(session, host)
                session.warn(*filter(None, [server_error]))
        report, server_error = await sites.wait_until_served(session, sites.host)
        session.warn(*report["problems"][state.ingress])
        if server_error and state.changes_pods and (probe is None or probe.tcp_socket is not None):
            way = "give it a `healthcheck`" if state.project else "name a page that shows its health with --health-path"
            raise OperationFailed(f"{session.name} has started, but {server_error}", f"fix the application, or {way}")
        session.warn(*filter(None, [server_error]))
        if not server_error:
            await end_outage(session.deps, session.namespace, sites.host)
        self._state = replace(state, site=report, added_sites=added)

    async def _update_followers(self) -> None:
        """Make sure that the followers have the new version. A controller may have updated them already."""
        session, state = self._session, self._state
        deployment = await self._written_deployment()
        for each in followers.outdated_followers(await followers.other_workloads(session), deployment):
            await session.change(*object_key(each), partial(updated_follower, deployment=deployment))
        session.start_timeout()
        for each in (each for each in state.previous if followers.follows(each, state.main)):
            session.print_change(object_key(each), "configured")
            if each.get("status", {}).get("availableReplicas") and not each["spec"].get("paused"):
                self._run.print(RESULT, describe_rollout(await WorkloadWaiter(session).wait(object_key(each))))
        if state.project is None:
            before, others = state.find_previous("Deployment", state.main), await followers.other_workloads(session)
            old_image, image = main_container(before)["image"] if before else "", main_container(deployment)["image"]
            session.warn(*followers.stale_image_warnings(others, session, image, old_image))

    async def _clean_up(self) -> None:
        """Remove what only the previous version needed, so that no later release goes back to Docker's images."""
        session, state = self._session, self._state
        plan = state.project or (await self._plan() if session.request.application.edit else ReleasePlan())
        await remove_objects(session, plan.leftovers)
        if state.breaks_previous and (before := state.find_previous("Deployment", state.main)):
            await mark_revision(session, before, BROKEN_BY_MIGRATION)
        if state.outdated_imports:
            target = session.target("ConfigMap", imports_name(session.name))
            await session.client.request("PATCH", target, {"data": dict.fromkeys(state.outdated_imports)}, MERGE_PATCH)

    async def _plan(self) -> ReleasePlan:
        plan, state = await self._planner.plan(), self._state
        before = state.find_previous("Deployment", state.main)
        if state.stops_pods and before and not state.project and self._session.request.application.replicas is None:
            plan.main_deployment()["spec"]["replicas"] = before["spec"]["replicas"]
        return plan

    async def _written_deployment(self) -> Document:
        deployment = await self._session.find("Deployment", self._state.main)
        if deployment is None or deployment["spec"]["template"] != self._state.template:
            raise TemplateReplaced(self._state.main)
        return deployment

    async def _save(self, **changes: Any) -> None:
        self._state = replace(self._state, **changes)
        await store_state(self._session, self._state)


def _objects_of(key: ObjectKey, plan: ReleasePlan) -> list[Document]:
    return plan.workload(key).objects


async def perform_release(run: OperationRun) -> None:
    session = ReleaseSession(run)
    if run.is_committed:
        state = load_state(session)
        sites = ReleaseSites(session, state.ingress)
        await sites.check(state.hosts)
    else:
        try:
            state, sites = await prepare_release(session)
            state = replace(state, kept_image=session.kept_image, error_share=await read_earlier_share(session, state))
            await store_state(session, state)
        except Orchestr8Error as error:
            if not is_transient(error):
                await warn_about_unapplied_values(session)
                session.warn(*filter(None, [describe_kept_options(session)]))
            raise
    await _Release(session, state, sites).perform()
