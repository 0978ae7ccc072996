"""Plan the release of a Compose project: build it, convert it, inspect its images, and convert it again."""

from __future__ import annotations

import base64
import dataclasses
import hashlib
from collections.abc import Iterable
from typing import Any

from msgspec.structs import replace

from orchestr8.api.access.rules import Attributes
from orchestr8.api.encoding import codec
from orchestr8.api.well_known import BUNDLE_PART, CHANGE_CAUSE
from orchestr8.api.workloads.revision_list import RELEASED_AT, RELEASED_BY
from orchestr8.api.workloads.sleep import NEEDED_BY_SITE
from orchestr8.applications.boundary import Ref
from orchestr8.applications.databases.objects import DATABASE_LABEL
from orchestr8.applications.followed_images import RunningPins
from orchestr8.applications.image_volumes import volume_paths
from orchestr8.applications.names import PROJECT_LABEL, object_name
from orchestr8.applications.objects import Document, annotations_of, set_annotation
from orchestr8.applications.plan import WORKLOAD_KINDS, ObjectKey, ReleasePlan, images_of, object_key
from orchestr8.applications.project_request import ProjectRequest, UpOptions
from orchestr8.applications.recorded_options import record_options, recorded_sleep
from orchestr8.applications.update import CLAIM
from orchestr8.compose import frontend
from orchestr8.compose.cluster_inputs import RECREATED
from orchestr8.compose.convert import ConvertedProject
from orchestr8.compose.coolify.generated import GENERATED_FOR
from orchestr8.compose.file_versions import REVISION_KINDS, files_of_revisions
from orchestr8.compose.for_release import ConversionRequest, ProjectConversion
from orchestr8.compose.from_docker.images import DOCKER_STOPPED, imports_name
from orchestr8.compose.from_docker.traefik import ROUTE_LABEL
from orchestr8.compose.inputs_digest import digest_of, recorded_key
from orchestr8.compose.live import annotation
from orchestr8.compose.objects import ingress_name, label_value
from orchestr8.compose.update import ProjectUpdate, is_outdated_job
from orchestr8.errors import Conflict, NotFound
from orchestr8.master.applications.applying import apply_object, naming_object
from orchestr8.master.applications.build import build_image, last_builds
from orchestr8.master.applications.planners import project_checks
from orchestr8.master.applications.planners.conversion import convert_project
from orchestr8.master.applications.planners.database import with_databases
from orchestr8.master.applications.planners.generated_secrets import missing_secrets
from orchestr8.master.applications.planners.project_images import ImageFindings, ProjectImages, describe_unsaved_data
from orchestr8.master.applications.planners.stored_plan import StoredPlanner
from orchestr8.master.applications.planners.undo_schedules import project_undo_steps
from orchestr8.master.applications.requester import RequesterApi
from orchestr8.master.applications.rollout import wait_for_held_requests
from orchestr8.master.applications.session import ReleaseSession
from orchestr8.master.applications.state import ReleaseState, UndoStep
from orchestr8.master.applications.typed import as_object
from orchestr8.master.clones.record import find_copy, find_production
from orchestr8.master.clones.released_objects import adjust_for_copy
from orchestr8.master.operations.requested import OperationFailed
from orchestr8.master.sources.followed import check_same_kind
from orchestr8.master.sources.pushed_hosts import check_pushed_hosts, rerouted_hosts
from orchestr8.master.sources.pushed_uses import check_pushed_uses
from orchestr8.master.state.boundaries import boundaries_in

_KINDS = (*WORKLOAD_KINDS, "Ingress", "Service", "NetworkPolicy", "ConfigMap", "Secret", CLAIM)
_ROUTE_KINDS = ("Ingress", "Service", "NetworkPolicy", "Secret")
_UNKEYED_DIGEST_CHARS = 10


class ProjectPlanner(StoredPlanner):
    async def prepare(self, session: ReleaseSession | None) -> ReleasePlan:
        api, source = self.api, self.request.project
        assert source is not None
        self._up = up = source.up or UpOptions()
        self._new_pins: dict[str, str] = {}
        source = replace(source, bundle=await _read_bundle(api, session, source))
        if session is not None:
            builds = {name: await build_image(session, object_name(name), each) for name, each in source.builds.items()}
            source = replace(source, builds=builds)
            await wait_for_held_requests(session, self.inputs.ingress)
        self._live = await _list_labelled(api, _KINDS, f"{PROJECT_LABEL}={label_value(source.name)}")
        if not any(kind in WORKLOAD_KINDS for kind, _ in self._live):
            check_same_kind(api.view, api.namespace, object_name(source.name), to_project=True)
        project_checks.check_origin(self.request.application, self._live, self.inputs.ingress)
        self._asked = await self._conversion_request(source)
        conversion = await self._convert()
        self.where = conversion.where
        # `compose up` serves a site only for a template.
        if conversion.site and not self.request.application.removes_site:
            self.inputs = replace(self.inputs, ingress=ingress_name(source.name))
        if conversion.routes is not None:
            self._live |= await _list_labelled(api, _ROUTE_KINDS, f"{ROUTE_LABEL}={object_name(source.name)}")
        if session is not None and session.checkout is not None:
            routes = [*conversion.route_objects, *conversion.objects.objects]
            check_pushed_hosts(api.view, api.namespace, rerouted_hosts(routes, self._live))
            check_pushed_uses(
                api.view, api.namespace, session.name, source.name, session.checkout, conversion, self._live
            )
        self.inputs = replace(self.inputs, outdated_imports=conversion.outdated_imports, project=ReleasePlan())
        if session is not None and up.only_pull:
            await (await ProjectImages.read(session, source.name, conversion.objects)).pull(
                up.chosen or conversion.objects.containers
            )
            return ReleasePlan()
        await project_checks.check_conversion(api, conversion, self._live)
        conversion = await self._with_images(session, source, conversion)
        update = ProjectUpdate(conversion, self._live, _files_of_revisions(api), source.up)
        plan = await self._with_site_choice(_without_shared_leftovers(api, update.plan()))
        api.warn(*update.warnings())
        await project_checks.check_plan(api, source.name, plan, self._live)
        for each in plan.workloads:
            await self._record_release(each.objects[-1], session)
        if recorded_sleep(each.objects[-1] for each in plan.workloads) or find_production(api.view, api.namespace):
            for workload in plan.prerequisites():
                set_annotation(workload.objects[-1], NEEDED_BY_SITE, "true")
        if session is not None and up.docker_host:  # the move lets clients in once it has checked the services
            await _check_docker_is_stopped(api, source.name)
            closed = [
                each for each in plan.shared if each.get("spec", {}).get("type") not in ("LoadBalancer", "NodePort")
            ]
            plan = replace(plan, shared=closed, leftovers=[])
        main = plan.workload(plan.main_key) if plan.main else plan.workloads[-1]
        self.inputs = replace(
            self.inputs,
            image=images_of(main.objects[-1])[0],
            project=replace(plan, files=[]),  # they may be large, and the release creates them before it commits
            databases=[each.request for each in conversion.databases],
        )
        current = await self.plan()
        project_checks.check_databases(api.namespace, current, self._live)
        secrets = await missing_secrets(
            api, source.name, conversion.template.secrets, self._live.values(), self.inputs.secret("generated values")
        )
        return replace(current, files=[*secrets, *plan.files], live=self._live | current.live)

    async def plan(self) -> ReleasePlan:
        plan = self.stored_plan
        live = await self.api.find_each(dict(map(object_key, plan.site)))
        site = [frontend.updated_object(each, live.get(each["kind"]), plan.hosts) for each in plan.site]
        plan = replace(plan, site=site, live={object_key(each): each for each in live.values()})
        plan = await with_databases(self.api, plan, self.inputs)
        for each in (each for each in plan.shared if each["kind"] == "Secret" and object_key(each) not in plan.live):
            if DATABASE_LABEL in (labels := each["metadata"]["labels"]):  # a later commit may use it after an undo
                # A commit's stored request, from which another leader continues, does not name the project.
                labels[GENERATED_FOR] = self.stored_plan.workloads[-1].objects[-1]["metadata"]["labels"][PROJECT_LABEL]
        return plan

    def undo_steps(self, state: ReleaseState) -> Iterable[UndoStep]:
        """The project loses its new services. A removed Job runs again with the next deploy."""
        removable = set(map(object_key, self.stored_plan.objects))
        return project_undo_steps(self.request.application, self.stored_plan, state, removable)

    async def _conversion_request(self, source: ProjectRequest) -> ConversionRequest:
        api = self.api
        imported = None if self._up.docker_host else await api.find("ConfigMap", imports_name(source.name))
        return ConversionRequest(
            release=replace(self.request, project=source),
            live=[each for each in self._live.values() if each["kind"] not in ("Secret", "ConfigMap")],
            route_secrets=await api.list_objects("Secret", labelSelector=f"{ROUTE_LABEL}={object_name(source.name)}"),
            imported=(imported or {}).get("data") or {},
            last_builds=last_builds(api.view, api.namespace),
            key=recorded_key(source.name, self._live.values(), self.inputs.secret("digest key")),
            now=api.deps.clock.now().isoformat(),
            bind_nodes=project_checks.bind_nodes(api.view, api.namespace, source.name),
            is_copy=find_copy(api.view, api.namespace) is not None,
        )

    async def _convert(self, **changes: Any) -> ProjectConversion:
        self._asked = replace(self._asked, **changes)
        conversion = await convert_project(self._asked, self.api.identity.user)
        for objects in (conversion.objects.claims, conversion.site, *conversion.objects.services.values()):
            objects[:] = adjust_for_copy(self.api.view, self.api.namespace, objects)
        # A node's copy of a followed tag is older than the digest that runs, which may have migrated the data.
        servers = (each for each in self._live.values() if each["kind"] != "Job")  # a rollback leaves Jobs alone
        pins = RunningPins(() if self._up.pull == "always" or self._up.only_pull else servers, self._new_pins)
        for objects in conversion.objects.services.values():
            objects[-1] = pins.apply(objects[-1])
        return conversion

    async def _with_images(
        self, session: ReleaseSession | None, source: ProjectRequest, before: ProjectConversion
    ) -> ProjectConversion:
        """Pull and inspect the images, and convert the project again if that changes anything."""
        up, containers, conversion = self._up, before.objects.containers, before
        # Inspecting a new build could wait for its copy on a node that will not run it.
        known = source.image_volumes | {each.image: each.details.volumes for each in source.builds.values()}
        findings = ImageFindings(
            {name: volume_paths(known[each["image"]]) for name, each in containers.items() if each["image"] in known}
        )
        if session is not None:
            images = await ProjectImages.read(session, source.name, before.objects)
            if up.pull == "always" or (up.pull == "policy" and images.can_pull):
                await images.pull(containers if up.pull == "always" else before.pulled)
            await images.inspect(findings, before.recorded, may_pull=up.pull != "never")
            if session.follows_images:  # otherwise any pull of a tag would get a digest past its rehearsal
                self._new_pins = findings.pins
        outdated = findings.outdated.union((up.chosen or containers) if up.force_recreate else ())
        if outdated or self._new_pins or before.recorded | findings.volumes != before.recorded:
            conversion = await self._convert(image_volumes=findings.volumes, outdated=frozenset(outdated))
        # Pods that are replaced anyway get a keyed digest of their Secrets, in place of that of version 0.1.
        key, workloads = self._asked.key, [each[-1] for each in conversion.objects.services.values()]
        unkeyed = (
            each for each in workloads if conversion.objects.keys and len(digest_of(each)) == _UNKEYED_DIGEST_CHARS
        )
        if replaced := key.running & {digest_of(each) for each in unkeyed if not await self._keeps_pods(each)}:
            conversion = await self._convert(key=dataclasses.replace(key, running=key.running - replaced))
        for owner, group in conversion.objects.pods.items():
            for name in filter(findings.unsaved.__contains__, group.members):
                if not (up.allow_data_loss and name in (up.chosen or containers)):
                    problem = describe_unsaved_data(name, *findings.unsaved[name])
                    await self._keep_pod(owner, before.objects, conversion.objects, *problem)
        return conversion

    async def _keep_pod(
        self, owner: str, before: ConvertedProject, after: ConvertedProject, problem: str, hint: str
    ) -> None:
        """Keep a pod that has data outside any claim. Raises OperationFailed if the user's changes would replace it."""
        stamps = {annotation(each.services[owner][-1]["spec"]["template"], RECREATED) for each in (before, after)}
        for candidate in (before.services[owner][-1], before.bare_workloads[owner]) if len(stamps) == 1 else ():
            if await self._keeps_pods(candidate):
                self.api.warn(f"{problem}; the pod is left as it is. To give it a claim, {hint}")
                after.services[owner][-1] = candidate
                return
        raise OperationFailed(f"{problem}; no service was changed", hint, Conflict.code)

    async def _keeps_pods(self, workload: Document) -> bool:
        live = self._live.get(object_key(workload))
        if live is None or live["kind"] == "Job":
            return live is not None and not is_outdated_job(workload, live)
        with naming_object(self.where, workload):
            merged = await apply_object(self.api, workload, live, dry_run=True)
        return bool(as_object(merged).spec.template == as_object(live).spec.template)

    async def _record_release(self, workload: Document, session: ReleaseSession | None) -> None:
        """Mark a new revision with its release and commit, by which a rollback finds those that belong together."""
        if workload["kind"] == "Job":
            return
        record_options(workload, self.request.application, self._live.values())
        values = annotations_of(self._live.get(object_key(workload), {}))
        if session is not None and not await self._keeps_pods(workload):
            values = {
                RELEASED_BY: session.run.operation.name,
                RELEASED_AT: self._asked.now,
                CHANGE_CAUSE: self.request.change_cause,
            }
        for name in (RELEASED_BY, RELEASED_AT, CHANGE_CAUSE):
            set_annotation(workload, name, values.get(name, ""))


async def _check_docker_is_stopped(api: RequesterApi, project: str) -> None:
    """The request of a killed command may arrive after the project has gone back to Docker."""
    if DOCKER_STOPPED not in annotations_of(await api.find("ConfigMap", imports_name(project)) or {}):
        raise Conflict(f"Docker may still run {project}: use `orchestr8 compose up --from-docker -n {api.namespace}`")


async def _read_bundle(api: RequesterApi, session: ReleaseSession | None, source: ProjectRequest) -> bytes:
    """Join the parts of a large bundle. The operation adopts them, in case its client is lost."""
    parts = [source.bundle]
    for name in source.bundle_parts:
        secret = await api.find("Secret", name)
        if secret is None or secret.get("type") != BUNDLE_PART:
            raise NotFound(f"secret {name}, which held a part of the project's files, is gone: run the command again")
        parts += map(base64.b64decode, secret.get("data", {}).values())
        if session is not None:
            await api.write(session.owned(secret))
    if source.bundle_parts and hashlib.sha256(b"".join(parts)).hexdigest() != source.bundle_digest:
        raise Conflict("another client has changed the project's files since their upload: run the command again")
    return b"".join(parts)


async def _list_labelled(api: RequesterApi, kinds: Iterable[str], selector: str) -> dict[ObjectKey, Document]:
    """Return the objects that have no owner. A role for `compose up` need not include Ingresses."""
    may_list = api.may(Attributes("list", "networking.k8s.io", "ingresses", namespace=api.namespace))
    lists = [await api.list_objects(each, labelSelector=selector) for each in kinds if each != "Ingress" or may_list]
    return {
        object_key(each): each for found in lists for each in found if not as_object(each).metadata.owner_references
    }


def _without_shared_leftovers(api: RequesterApi, plan: ReleasePlan) -> ReleasePlan:
    """Keep the files that the project no longer needs, but a neighbour does."""
    boundaries = boundaries_in(api.view, api.namespace)
    refs = {each: Ref(each.kind, each.name) for each in plan.leftovers}
    unshared = [each for each, ref in refs.items() if not boundaries.other_users(ref, boundaries.owner_of(ref))]
    return replace(plan, leftovers=unshared)


def _files_of_revisions(api: RequesterApi) -> set[ObjectKey]:
    stored = (each.obj for kind in REVISION_KINDS for each in api.view.stored_list(kind, api.namespace))
    return files_of_revisions(codec.to_builtins(each) for each in stored if PROJECT_LABEL in each.metadata.labels)
