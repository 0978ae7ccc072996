"""Plan the release of a single container, from an image or a Dockerfile."""

from __future__ import annotations

from msgspec.structs import replace

from orchestr8.api.images.builds import ImageDetails
from orchestr8.api.operation import BAD_OPTION
from orchestr8.applications.facts import ImageFacts
from orchestr8.applications.hosts import HostChange
from orchestr8.applications.objects import Document
from orchestr8.applications.plan import PlannedWorkload, ReleasePlan, object_key
from orchestr8.applications.project_request import ServiceBuild
from orchestr8.applications.release_request import (
    PORT_HINT,
    ReleaseRequest,
    deployment_in,
    plan_warnings,
    port_problem,
    release_objects,
)
from orchestr8.applications.update import CLAIM, object_names
from orchestr8.applications.variables import new_secrets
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
            if details is None:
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
        before = live.get("Deployment")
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
        return ReleasePlan(
            shared=[each for each in objects if each["kind"] in ("Secret", CLAIM)],
            workloads=[PlannedWorkload(title=app.name, objects=[deployment_in(objects)])],
            site=[each for each in objects if each["kind"] in ("Service", "Ingress")],
            main=app.name,
            hosts=HostChange.of(app),
            live={object_key(each): each for each in live.values()},
        )

    def warnings(self, plan: ReleasePlan, checked: list[Document]) -> list[str]:
        live = {kind: each for (kind, _), each in plan.live.items()}
        return plan_warnings(self._with_image(), checked, live, self._facts)

    def _with_image(self) -> ReleaseRequest:
        app, image, details = self.request.application, self.inputs.image, self.inputs.details
        is_loaded = app.is_image_loaded or find_loaded_image(self.api.view, image) is not None
        architecture = app.architecture or (details.architecture if details else "")
        app = replace(app, image=image, is_image_loaded=is_loaded, architecture=architecture)
        return replace(self.request, application=app, details=details)
