"""Plan the release of a single container, from an image or a Dockerfile."""

from __future__ import annotations

from msgspec.structs import replace

from orchestr8.api.images.builds import ImageDetails
from orchestr8.api.operation import BAD_OPTION
from orchestr8.applications.edited_objects import follower_object, without_removed
from orchestr8.applications.facts import ImageFacts
from orchestr8.applications.hosts import HostChange
from orchestr8.applications.objects import Document, SpecEdit, claim_name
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
from orchestr8.compose.membership import application_of
from orchestr8.errors import AlreadyExists, Conflict, Invalid, NotFound
from orchestr8.master.applications.build import build_image
from orchestr8.master.applications.facts import find_image_facts, read_facts
from orchestr8.master.applications.planners.base import Planner
from orchestr8.master.applications.pods import find_loaded_image
from orchestr8.master.applications.rollout import wait_for_held_requests
from orchestr8.master.applications.session import ReleaseSession
from orchestr8.master.operations.requested import OperationFailed


class ContainerPlanner(Planner):
    async def prepare(self, session: ReleaseSession | None) -> ReleasePlan:
        app, details, image = self.request.application, self.request.details, self.request.application.image
        if session is not None and self.request.build is not None:
            declared = replace(details or ImageDetails(architecture=""), architecture=app.architecture)
            built = await build_image(session, app.name, ServiceBuild(image, declared, self.request.build))
            image, details = built.image, built.details
        image_facts = ImageFacts(health_check=details.health_check) if details is not None else None
        self.inputs = replace(self.inputs, image=image, details=details, image_facts=image_facts)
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
        app = request.application
        live = await self.api.find_each(object_names(app.name, app.volume))
        before, existing = live.get("Deployment"), {object_key(each): each for each in live.values()}
        if app.edit and before:
            live["Deployment"] = before = without_removed(app.edit, before)
        self._facts = facts = await read_facts(self.api, app, before, self.inputs.image_facts, self.inputs.random)
        for name in app.env_secrets if facts.sources is not None else ():
            if facts.source("Secret", name) is None:
                hint = "" if self.api.has_namespace else f"orchestr8 create namespace {app.namespace} && "
                hint += f"orchestr8 create secret generic {name} -n {app.namespace} --from-literal NAME=VALUE"
                message = f"--env-from: secret {name} does not exist. Create it, or use --env-file FILE instead"
                raise OperationFailed(message, hint, NotFound.code)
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
        if app.edit:
            await self._add_edit(plan, app.edit)
        return plan

    async def _add_edit(self, plan: ReleasePlan, edit: SpecEdit) -> None:
        """Add the volumes, followers and deletions of an edited Application."""

        async def find(kind: str, name: str) -> Document | None:
            if found := await self.api.find(kind, name):
                plan.live[kind, name] = found
            return found

        for volume in edit.volumes:
            live = await find(CLAIM, claim_name(plan.main, volume))
            claim, plan.workloads[0].objects[-1] = with_volume(volume, live, plan.main_deployment())
            plan.shared.append(claim)
        for worker in edit.workers:
            document = follower_object(worker, plan.main_deployment(), await find("Deployment", worker.name))
            plan.workloads.append(PlannedWorkload(title=worker.name, objects=[document]))
        for job in edit.cron_jobs:
            plan.site.append(follower_object(job, plan.main_deployment(), await find("CronJob", job.name)))
        for key in edit.removed_objects:
            if (live := await find(*key)) and application_of(live["metadata"].get("labels", {})) == plan.main:
                plan.leftovers.append(Removal.of(live))

    def warnings(self, plan: ReleasePlan, checked: list[Document]) -> list[str]:
        names = object_names(plan.main, self.request.application.volume)
        live = {kind: each for (kind, name), each in plan.live.items() if names.get(kind) == name}
        return plan_warnings(self._with_image(), checked, live, self._facts)

    def _with_image(self) -> ReleaseRequest:
        app, image, details = self.request.application, self.inputs.image, self.inputs.details
        is_loaded = app.is_image_loaded or find_loaded_image(self.api.view, image) is not None
        architecture = app.architecture or (details.architecture if details else "")
        app = replace(app, image=image, is_image_loaded=is_loaded, architecture=architecture)
        return replace(self.request, application=app, details=details)
