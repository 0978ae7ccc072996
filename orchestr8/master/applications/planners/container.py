"""Plan the release of a single container, from an image or a Dockerfile."""

from __future__ import annotations

import posixpath
from collections.abc import Iterable
from functools import partial

from msgspec.structs import replace

from orchestr8.api.access.rules import Attributes
from orchestr8.api.encoding import codec
from orchestr8.api.images.builds import ImageDetails
from orchestr8.api.operation import BAD_OPTION
from orchestr8.applications.boundary import application_of
from orchestr8.applications.edited_objects import follower_object, unmount, without_removed
from orchestr8.applications.facts import ImageFacts
from orchestr8.applications.hosts import HostChange
from orchestr8.applications.image_volumes import (
    candidate_names,
    check_new_volume,
    choose_volume,
    declared_paths,
    enclosing_mount,
    ephemeral_paths,
    mounts_by_path,
    persistent_mounts,
    record_paths,
    unclaimed_paths,
    volume_paths,
)
from orchestr8.applications.objects import (
    VOLUME_NAME,
    ApplicationVolume,
    DeployOptions,
    Document,
    SpecEdit,
    claim_name,
    main_container,
)
from orchestr8.applications.plain_variables import exposed_variables
from orchestr8.applications.plan import PlannedWorkload, ReleasePlan, Removal, object_key
from orchestr8.applications.project_request import ServiceBuild
from orchestr8.applications.release_request import (
    PORT_HINT,
    ReleaseRequest,
    deployment_in,
    plan_warnings,
    port_problem,
    release_objects,
)
from orchestr8.applications.update import CLAIM, object_names, with_volume
from orchestr8.applications.variables import new_secrets
from orchestr8.errors import AlreadyExists, Conflict, Invalid
from orchestr8.master.applications.build import build_image
from orchestr8.master.applications.facts import find_image_facts, read_facts
from orchestr8.master.applications.planners.base import Planner
from orchestr8.master.applications.planners.schedules import container_steps
from orchestr8.master.applications.planners.undo_schedules import container_undo_steps
from orchestr8.master.applications.pods import find_loaded_image
from orchestr8.master.applications.record import ReleaseRecord
from orchestr8.master.applications.rollout import wait_for_held_requests
from orchestr8.master.applications.session import ReleaseSession
from orchestr8.master.applications.state import ReleaseState, ReleaseStep, UndoStep
from orchestr8.master.applications.steps.migration import StopDeployment
from orchestr8.master.applications.typed import as_object
from orchestr8.master.operations.requested import OperationFailed
from orchestr8.master.sources.followed import check_same_kind
from orchestr8.master.state.application_members import find_application


class ContainerPlanner(Planner):
    _is_uninspected = False  # a preview cannot know which VOLUME paths the release will find

    @property
    def can_keep_image(self) -> bool:
        return not self.request.images  # an automatic update changes nothing else

    async def prepare(self, session: ReleaseSession | None) -> ReleasePlan:
        app, details, image = self.request.application, self.request.details, self.request.application.image
        check_same_kind(self.api.view, app.namespace, app.name, to_project=False)
        if session is not None and self.request.build is not None:
            declared = replace(details or ImageDetails(architecture=""), architecture=app.architecture)
            built = await build_image(session, app.name, ServiceBuild(image, declared, self.request.build))
            image, details = built.image, built.details
        image_facts = ImageFacts.of_build(details) if details is not None else None
        self.inputs = replace(self.inputs, image=image, details=details, image_facts=image_facts)
        self._is_uninspected = session is None and details is None
        if session is not None:
            if details is None and not (app.edit and app.edit.keeps_image):
                before = await session.find("Deployment", app.name)
                found = await find_image_facts(session, self._with_image().application, before)
                self.inputs = replace(self.inputs, image_facts=found)
            await wait_for_held_requests(session, app.name)
        plan = await self.plan()
        if self._facts.sources is None:
            self.api.warn("you may not read the application's Secrets, so a changed value does not restart it")
        return plan

    async def plan(self) -> ReleasePlan:
        request = self._with_image()
        app = replace(request.application, volume=await self._given_volume())
        live = await self.api.find_each(object_names(app.name, app.volume))
        app = self._with_exposed_variables(app, live.get("Deployment"))
        request = replace(request, application=app)
        before, existing = live.get("Deployment"), {object_key(each): each for each in live.values()}
        declared, ephemeral = self._volume_paths(before)
        if before:
            live["Deployment"] = before = without_removed(app.edit or SpecEdit(), before, {*declared} - {*ephemeral})
            if app.ephemeral_paths:
                mounts = persistent_mounts(before["spec"]["template"]["spec"], main_container(before))
                unmount(before, mounts.keys() & ephemeral)
        self._facts = facts = await read_facts(self.api, app, before, self.inputs.image_facts, self.inputs.random)
        try:
            objects = [*new_secrets(app, before, facts), *release_objects(request, live, facts)]
        except AlreadyExists as error:
            raise Conflict(error.message) from error  # the hint for AlreadyExists would suggest overwriting the object
        except Invalid as error:  # the route has validated everything but the port
            raise OperationFailed(port_problem(request), PORT_HINT, BAD_OPTION) from error
        plan = ReleasePlan(
            shared=[each for each in objects if each["kind"] in ("Secret", CLAIM)],
            workloads=[PlannedWorkload(title=app.name, objects=[deployment_in(objects)])],
            site=[each for each in objects if each["kind"] in ("Service", "Ingress")],
            main=app.name,
            hosts=HostChange.of(app),
            live=existing,
        )
        for volume in app.edit.volumes if app.edit else ():
            await self._add_volume(plan, volume)
        record_paths(plan.main_deployment(), declared, ephemeral)
        if not self._is_uninspected:
            await self._add_image_volumes(plan)
        if app.edit:
            await self._add_edit(plan, app.edit)
        return plan

    async def plan_again(self, state: ReleaseState) -> ReleasePlan:
        """The plan keeps the live number of replicas, which is zero after the release's own stop."""
        plan, before = await self.plan(), state.previous_main
        if before and state.includes(StopDeployment) and self.request.application.replicas is None:
            plan.main_deployment()["spec"]["replicas"] = before.spec.replicas
        return plan

    def steps(self, record: ReleaseRecord) -> list[ReleaseStep]:
        return container_steps(self.request, record)

    def undo_steps(self, state: ReleaseState) -> Iterable[UndoStep]:
        return container_undo_steps(self.request.application, state)

    def _volume_paths(self, live: Document | None) -> tuple[list[str], list[str]]:
        """Return the image's VOLUME paths, and the ephemeral paths. The Deployment remembers both."""
        image, ephemeral = self.inputs.image_facts, self.request.application.ephemeral_paths
        return (
            volume_paths(image.volumes) if image else declared_paths(live or {}),
            ephemeral_paths(live or {}) if ephemeral is None else volume_paths(ephemeral),
        )

    async def _given_volume(self) -> ApplicationVolume | None:
        """Without a name, --volume means the volume that a VOLUME at its path already has."""
        app = self.request.application
        if app.volume is None or app.volume.name:
            return app.volume
        path, live = posixpath.normpath(app.volume.path), await self.api.find("Deployment", app.name)
        mounts, claims = mounts_by_path(main_container(live)) if live else {}, await self._candidate_claims(path)
        name = choose_volume(app.name, path, claims, {each["name"] for at, each in mounts.items() if at != path})
        is_known = name in claims and (mounts[path]["name"] == name if path in mounts else name != VOLUME_NAME)
        return replace(app.volume, name=name) if is_known else app.volume

    async def _candidate_claims(self, path: str) -> dict[str, Document]:
        app = self.request.application.name
        names = {each: claim_name(app, ApplicationVolume(path=path, name=each)) for each in candidate_names(app, path)}
        return {name: claim for name, each in names.items() if (claim := await self.api.find(CLAIM, each))}

    async def _add_image_volumes(self, plan: ReleasePlan) -> None:
        for path in unclaimed_paths(plan.main_deployment()):
            deployment = plan.main_deployment()
            if mount := enclosing_mount(deployment, path):
                main_container(deployment)["volumeMounts"].append(mount)
                continue
            used = [each["name"] for each in deployment["spec"]["template"]["spec"].get("volumes", ())]
            volume = ApplicationVolume(
                path=path, name=choose_volume(plan.main, path, await self._candidate_claims(path), used)
            )
            check_new_volume(volume, deployment, plan.live.get(plan.main_key))
            await self._add_volume(plan, volume)

    async def _add_volume(self, plan: ReleasePlan, volume: ApplicationVolume) -> None:
        live = await self._find(plan, CLAIM, claim_name(plan.main, volume))
        claim, plan.workloads[0].objects[-1] = with_volume(volume, live, plan.main_deployment())
        plan.shared.append(claim)

    async def _find(self, plan: ReleasePlan, kind: str, name: str) -> Document | None:
        if found := await self.api.find(kind, name):
            plan.live[kind, name] = found
        return found

    async def _add_edit(self, plan: ReleasePlan, edit: SpecEdit) -> None:
        """Add the followers and deletions of an edited Application."""
        find = partial(self._find, plan)
        for worker in edit.workers:
            document = follower_object(worker, plan.main_deployment(), await find("Deployment", worker.name))
            plan.workloads.append(PlannedWorkload(title=worker.name, objects=[document]))
        for job in edit.cron_jobs:
            plan.site.append(follower_object(job, plan.main_deployment(), await find("CronJob", job.name)))
        for key in edit.removed_objects:
            if (live := await find(*key)) and application_of(as_object(live).metadata.labels) == plan.main:
                plan.leftovers.append(Removal.of(live))

    def warnings(self, plan: ReleasePlan, checked: list[Document]) -> list[str]:
        names = object_names(plan.main, self.request.application.volume)
        live = {kind: each for (kind, name), each in plan.live.items() if names.get(kind) == name}
        return plan_warnings(self._with_image(), checked, live, self._facts)

    def _with_exposed_variables(self, app: DeployOptions, deployment: Document | None) -> DeployOptions:
        """Repeat the `-e` options of an earlier version, which moves their values into a Secret."""
        may_use = (Attributes(verb, resource="secrets", namespace=app.namespace) for verb in ("get", "create"))
        if deployment is None or (app.edit and app.edit.public_env is not None) or not all(map(self.api.may, may_use)):
            return app  # an edit changes nothing but its own fields
        stored = find_application(self.api.view, app.namespace, app.name)
        exposed = exposed_variables(deployment, codec.to_builtins(stored.obj) if stored else None)
        replaced = {*app.unset_env, *app.secret_env, *app.databases}
        return replace(app, env={name: text for name, text in exposed.items() if name not in replaced} | app.env)

    def _with_image(self) -> ReleaseRequest:
        app, image, details = self.request.application, self.inputs.image, self.inputs.details
        is_loaded = app.is_image_loaded or find_loaded_image(self.api.view, image) is not None
        architecture = app.architecture or (details.architecture if details else "")
        app = replace(app, image=image, is_image_loaded=is_loaded, architecture=architecture)
        return replace(self.request, application=app, details=details)
