"""The procedure of a release: build, snapshot, release command, rollout, check, and then the followers.

The operation commits once its image exists and the API has accepted every object in a dry run. From then on each step
is recorded (state.py), and a failure is undone (undo.py).
"""

from __future__ import annotations

from collections.abc import Collection, Mapping
from functools import partial
from typing import Any

from msgspec.structs import replace

from orchestr8.api.images.builds import ImageDetails
from orchestr8.api.operation import BAD_OPTION, NOTE, RESULT
from orchestr8.api.workloads.replicas import Deployment
from orchestr8.applications.facts import ApplicationFacts, ImageFacts
from orchestr8.applications.followers import updated_follower
from orchestr8.applications.hosts import HostChange, ingress_hosts, main_host, opened_hosts, removes_host
from orchestr8.applications.objects import APPLICATION_LABEL, Document
from orchestr8.applications.release_request import (
    PORT_HINT,
    ReleaseResult,
    deployment_in,
    plan_warnings,
    port_problem,
    release_command_of,
    release_objects,
)
from orchestr8.applications.update import CLAIM, main_container, object_names, writable_volumes
from orchestr8.applications.variables import new_secrets
from orchestr8.errors import AlreadyExists, Conflict, Invalid, NotFound, Orchestr8Error
from orchestr8.master.apiserver.object_client import RequestRejected
from orchestr8.master.applications import command, followers, rollout
from orchestr8.master.applications.build import build_image
from orchestr8.master.applications.checkout import with_checkout
from orchestr8.master.applications.facts import find_image_facts, read_facts, warn_about_unapplied_values
from orchestr8.master.applications.last_served import has_served, with_last_served_version
from orchestr8.master.applications.pods import find_loaded_image, pods_of
from orchestr8.master.applications.requester import WRITE_ATTEMPTS
from orchestr8.master.applications.session import ReleaseSession
from orchestr8.master.applications.site import ReleaseSite, enable_ingress
from orchestr8.master.applications.state import ReleaseStage, ReleaseState, load_state, store_state
from orchestr8.master.applications.undo import describe_lost_options
from orchestr8.master.ingress.outages import end_outage
from orchestr8.master.operations.requested import OperationFailed, OperationRun, is_transient
from orchestr8.master.status.operation_checks import record_served
from orchestr8.master.storage.rollback.automatic import take_restore_point

_EARLY_KINDS = ("Secret", CLAIM)  # these must exist for the release command


class _Release:
    def __init__(self, run: OperationRun) -> None:
        self._session = session = ReleaseSession(run)
        self._run, self._request, self._name = run, session.request, session.name
        self._names = object_names(session.name, session.request.application.volume)
        self._sites: dict[str, ReleaseSite] = {}  # the main name, and the others that the request has
        self._host = ""
        self._image_facts: ImageFacts | None = None
        self._random = run.deps.names.random_bytes(32).hex()
        self._state: ReleaseState

    async def perform(self) -> None:
        session, is_new_site = self._session, await self._prepare_site()
        if self._run.is_committed:
            self._state = load_state(session)
            self._use_image(self._state.image, self._state.details)
            self._image_facts, self._random = self._state.image_facts, self._state.random
        else:
            try:
                await self._begin(is_new_site)
            except Orchestr8Error as error:
                if not is_transient(error):
                    await warn_about_unapplied_values(session)
                    session.warn(*filter(None, [describe_lost_options(session)]))
                raise
        if self._state.has_restore_point:
            session.skip_automatic_snapshots()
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
                    await step()
                    await self._save(stage=stage)
            await self._update_followers()
            await self._written_deployment()  # the followers may have taken minutes
        except rollout.TemplateReplaced:
            await self._save(previous=[])  # an undo would discard the other client's change
            raise
        state = self._state
        await self._run.succeed(
            ReleaseResult(
                image=state.image,
                host=self._host,
                site=state.site,
                is_new_site=state.is_new_site,
                added_sites=state.added_sites,
            )
        )

    async def _prepare_site(self) -> bool:
        """Enable Ingress first, so that the proxies start during the build. Return whether the host name is new."""
        ingress = await self._session.find("Ingress", self._name)
        is_own = ingress is not None and ingress["metadata"].get("labels", {}).get(APPLICATION_LABEL) == self._name
        change, ingress = HostChange.of(self._request.application), ingress if is_own else None
        self._host, opened = main_host(change, ingress), opened_hosts(change, ingress)
        if not self._host:
            return False
        self._sites = {host: ReleaseSite(self._session, host) for host in (*change.served, self._host)}
        present = await ReleaseSite(self._session, main_host(HostChange(), ingress)).report() if opened else {}
        reports = {
            host: await site.check(present["restricted"] if host in opened else ())
            for host, site in self._sites.items()
        }
        if not reports[self._host]["enabled"]:
            await enable_ingress(self._session)
        return not reports[self._host]["issuer"]

    async def _begin(self, is_new_site: bool) -> None:
        """Build the image, validate the plan, and commit."""
        session = self._session
        if session.checkout is not None:
            self._request = session.request = await with_checkout(session, session.checkout)
        image, details = self._request.application.image, self._request.details
        if self._request.build is not None:
            image, built = await build_image(session, self._request.build)
            # A worker of an earlier release does not report the health check.
            details = replace(built, health_check=built.health_check or (details.health_check if details else None))
        self._use_image(image, details)
        if details is not None:
            self._image_facts = ImageFacts(health_check=details.health_check)
        else:
            before = await session.find("Deployment", self._name)
            self._image_facts = await find_image_facts(session, self._request.application, before)
        await rollout.wait_for_held_requests(session)
        live = await self._read()
        objects, before = await self._plan(live), live.get("Deployment")
        checked = [each if each == live.get(each["kind"]) else await self._validate(each) for each in objects]
        deployment = deployment_in(checked)
        changes_pods = before is None or before["spec"]["template"] != deployment["spec"]["template"]
        release_command = release_command_of(deployment)
        is_repeated = session.checkout is not None and session.checkout.repeats_command
        has_changed = changes_pods or release_command != release_command_of(before)
        runs_command = bool(release_command) and (has_changed or is_repeated)
        if release_command and not runs_command:
            way = f"To run it: orchestr8 exec deploy/{self._name} -n {session.namespace} -- COMMAND"
            self._run.print(NOTE, "Nothing has changed, so the release command is not run again.", way)
        recreates = before is not None and deployment["spec"]["strategy"]["type"] == "Recreate"
        stops_pods = (
            runs_command
            and recreates
            and before is not None
            and bool(writable_volumes(before["spec"]["template"]["spec"]))
        )
        if runs_command and not stops_pods:  # otherwise the old pod still counts against the quota
            await command.start_command(session, deployment, dry_run=True)
        session.warn(*plan_warnings(self._request, checked, live, await self._read_facts(before)))
        if changes_pods:
            running = self._stored_deployment() if recreates else None
            nodes = {each.spec.node_name or "" for each in (pods_of(session.view, running) if running else ())}
            await rollout.wait_for_image(session, image, nodes)
        if changes_pods or stops_pods:
            await rollout.check_restart(session, checked)
        await record_served(self._run, ingress_hosts(live.get("Ingress")))
        outdated = followers.outdated_followers(await followers.other_workloads(session), deployment)
        was_available = before is not None and has_served(session.view, before)
        self._state = ReleaseState(
            image=image,
            details=details,
            image_facts=self._image_facts,
            random=self._random,
            previous=[*(live[each["kind"]] for each in objects if each["kind"] in live), *outdated],
            changes_pods=changes_pods,
            runs_command=runs_command,
            stops_pods=stops_pods,
            was_available=was_available,
            is_new_site=is_new_site or not was_available,
            planned_at=session.deps.clock.now(),
        )
        await store_state(session, self._state)

    async def _snapshot(self) -> None:
        """Take the restore point before the release command. Without one, the change of the image takes it."""
        session = self._session
        if not self._state.runs_command:
            return
        if self._state.stops_pods:
            await self._run.write(stops_target=self._state.was_available)
            await session.change("Deployment", self._name, lambda live: live | {"spec": live["spec"] | {"replicas": 0}})
            session.start_timeout()
            await rollout.wait_until_stopped(session)
        if (running := self._stored_deployment()) is not None:
            self._run.progress.step("taking a snapshot")
            before = self._state.find_previous("Deployment", self._name)
            image = main_container(deployment_in(await self._plan(await self._read())))["image"]
            new_image = image if before is not None and main_container(before)["image"] != image else ""
            if (warnings := await take_restore_point(session.deps, running, new_image)) is not None:
                session.warn(*warnings)
                session.skip_automatic_snapshots()
                self._state = replace(self._state, has_restore_point=True)

    async def _start_command(self) -> None:
        if self._state.runs_command:
            await self._write_objects(_EARLY_KINDS)
            await rollout.wait_for_databases(self._session)
            await command.start_command(self._session, deployment_in(await self._plan(await self._read())))

    async def _finish_command(self) -> None:
        if self._state.runs_command:
            self._session.start_timeout()
            await command.wait_for_command(self._session)
        # Other clients may have changed the objects by now, and an undo must not discard that.
        previous = []
        for earlier in self._state.previous:
            latest = await self._session.find(earlier["kind"], earlier["metadata"]["name"]) or earlier
            if earlier is self._state.find_previous("Deployment", self._name):
                if self._state.stops_pods and not latest["spec"]["replicas"]:
                    latest["spec"]["replicas"] = earlier["spec"]["replicas"]
                if has_served(self._session.view, latest):  # it may have been scaled up since the release began
                    self._state = replace(self._state, was_available=True)
                if self._state.was_available and latest["spec"]["template"] == earlier["spec"]["template"]:
                    latest = with_last_served_version(self._session.view, latest)
            previous.append(latest)
        self._state = replace(self._state, previous=previous)

    async def _write_application(self) -> None:
        if self._state.runs_command:
            await command.stop_command(self._session)
        else:
            await self._write_objects(_EARLY_KINDS)
        if not self._state.changes_pods:
            await rollout.retry_failed_pods(self._session)
        await self._write_objects(("Deployment", "Service", *(() if self._removes_host() else ("Ingress",))))

    def _removes_host(self) -> bool:
        """If so, the Ingress waits for the new pods. Another namespace could take the name before an undo."""
        before = self._state.find_previous("Ingress", self._name)
        return self._state.was_available and removes_host(HostChange.of(self._request.application), before)

    async def _roll_out_and_check(self) -> None:
        session, name, state = self._session, self._name, self._state
        session.start_timeout()
        deployment = await rollout.wait_for_rollout(session, name, state.template)
        if self._removes_host():
            await self._write_objects(("Ingress",))
        if not deployment.spec.replicas:
            start = f"orchestr8 scale deploy/{name} -n {session.namespace} --replicas 1"
            self._run.print(RESULT, f"{name} has no replicas. To start it: {start}")
            return
        self._print_rollout(deployment)
        if (state.changes_pods or state.stops_pods) and state.was_available:
            await rollout.wait_for_service_rules(session)
        containers = deployment.spec.template.spec.containers
        container = next((each for each in containers if each.name == name), containers[0])
        if not self._host:
            text = "It has no Service. If it listens on a port, add --port."
            if container.ports:
                address = f"{name}.{session.namespace}:{container.ports[0].container_port}"
                text = f"Pods can reach it at {address}. To serve HTTPS, add --host."
            self._run.print(RESULT, text)
            return
        # A name that was served before must not fail the release, as its DNS record may have moved elsewhere.
        known = (self._host, *ingress_hosts(state.find_previous("Ingress", name)))
        added = {host: (await site.wait_until_served())[0] for host, site in self._sites.items() if host not in known}
        report, server_error = await self._sites[self._host].wait_until_served()
        session.warn(*report["problems"][name])
        probe = container.readiness_probe
        if server_error and state.changes_pods and (probe is None or probe.tcp_socket is not None):
            hint = "fix the application, or name a page that shows its health with --health-path"
            raise OperationFailed(f"{name} has started, but {server_error}", hint)
        session.warn(*filter(None, [server_error]))
        if not server_error:
            await end_outage(session.deps, session.namespace, self._host)
        self._state = replace(state, site=report, added_sites=added)

    async def _update_followers(self) -> None:
        """Make sure that the followers have the new version. A controller may have updated them already."""
        session, state = self._session, self._state
        deployment = await self._written_deployment()
        for each in followers.outdated_followers(await followers.other_workloads(session), deployment):
            await session.change(
                each["kind"], each["metadata"]["name"], partial(updated_follower, deployment=deployment)
            )
        session.start_timeout()
        for each in (each for each in state.previous if followers.follows(each, self._name)):
            self._print_change(each, "configured")
            if each.get("status", {}).get("availableReplicas") and not each["spec"].get("paused"):
                self._print_rollout(await rollout.wait_for_rollout(session, each["metadata"]["name"]))
        before = state.find_previous("Deployment", self._name)
        old_image, image = main_container(before)["image"] if before else "", main_container(deployment)["image"]
        session.warn(
            *followers.stale_image_warnings(await followers.other_workloads(session), session, image, old_image)
        )

    # -- objects --

    def _use_image(self, image: str, details: ImageDetails | None) -> None:
        application = self._request.application
        is_loaded = application.is_image_loaded or find_loaded_image(self._session.view, image) is not None
        architecture = application.architecture or (details.architecture if details else "")
        application = replace(application, image=image, is_image_loaded=is_loaded, architecture=architecture)
        self._request = replace(self._request, application=application, details=details)

    async def _written_deployment(self) -> Document:
        deployment = await self._session.find("Deployment", self._name)
        if deployment is None or deployment["spec"]["template"] != self._state.template:
            raise rollout.TemplateReplaced(self._name)
        return deployment

    async def _read(self) -> dict[str, Document]:
        found = {kind: await self._session.find(kind, name) for kind, name in self._names.items()}
        return {kind: each for kind, each in found.items() if each is not None}

    async def _read_facts(self, deployment: Document | None) -> ApplicationFacts:
        return await read_facts(self._session, self._request.application, deployment, self._image_facts, self._random)

    async def _plan(self, live: Mapping[str, Document]) -> list[Document]:
        """Return the new Secrets, followed by the objects to create or replace."""
        app, before = self._request.application, live.get("Deployment")
        facts = await self._read_facts(before)
        for name in app.env_secrets if facts.sources is not None else ():
            if facts.source("Secret", name) is None:
                raise NotFound(f"secret {name} does not exist in namespace {app.namespace}")
        if facts.sources is None and not self._run.is_committed:
            self._session.warn("you may not read the application's Secrets, so a changed value does not restart it")
        try:
            return [*new_secrets(app, before, facts), *release_objects(self._request, live, facts)]
        except AlreadyExists as error:
            raise Conflict(error.message) from error  # the hint for AlreadyExists would suggest overwriting the object
        except Invalid as error:  # the route has validated everything but the port
            raise OperationFailed(port_problem(self._request), PORT_HINT, BAD_OPTION) from error

    async def _validate(self, document: Document) -> Document:
        """Return the object with its defaults. Its status may change meanwhile, so the version is not checked."""
        if "resourceVersion" not in (metadata := document["metadata"]):
            return await self._session.write(document, dry_run=True)
        latest = document | {"metadata": {key: value for key, value in metadata.items() if key != "resourceVersion"}}
        target = self._session.target(document["kind"], metadata["name"])
        return await self._session.client.request("PUT", target, latest, dryRun="All")

    async def _write_objects(self, kinds: Collection[str]) -> None:
        """Write one part of the plan. A concurrent change causes a new plan."""
        done: set[tuple[str, str]] = set()
        for remaining in reversed(range(WRITE_ATTEMPTS)):
            live = await self._read()
            objects = await self._plan(live)
            before = self._state.find_previous("Deployment", self._name)
            if self._state.stops_pods and before is not None and self._request.application.replicas is None:
                deployment_in(objects)["spec"]["replicas"] = before["spec"]["replicas"]
            try:
                for each in objects:
                    kind, name = each["kind"], each["metadata"]["name"]
                    if (kind, name) not in done and kind in kinds:
                        written = each if each == live.get(kind) else await self._write(each)
                        verb = "created" if kind not in live else "unchanged" if written == live[kind] else "configured"
                        self._print_change(each, verb)
                        done.add((kind, name))
                        if kind == "Deployment":
                            self._state = replace(self._state, template=written["spec"]["template"])
                return
            except RequestRejected as error:
                if error.status != 409 or not remaining:
                    raise

    async def _write(self, document: Document) -> Document:
        try:
            return await self._session.write(document)
        except RequestRejected as error:
            if document["kind"] == "Secret" and error.reason == "AlreadyExists":  # an earlier attempt has created it
                return document
            raise

    def _print_change(self, document: Document, verb: str) -> None:
        kind = ".".join(filter(None, (document["kind"].lower(), document["apiVersion"].rpartition("/")[0])))
        self._run.print(RESULT, f"{kind}/{document['metadata']['name']} {verb}")

    def _print_rollout(self, deployment: Deployment) -> None:
        name, replicas = deployment.metadata.name, deployment.spec.replicas
        self._run.print(RESULT, f"deployment {name} rolled out: {replicas} of {replicas} available")

    def _stored_deployment(self) -> Deployment | None:
        return self._session.view.get(Deployment, self._session.namespace, self._name)

    async def _save(self, **changes: Any) -> None:
        self._state = replace(self._state, **changes)
        await store_state(self._session, self._state)


async def perform_release(run: OperationRun) -> None:
    await _Release(run).perform()
