"""Choose the planner for a request."""

from __future__ import annotations

from orchestr8.applications.release_request import ReleaseRequest
from orchestr8.compose.objects import ingress_name
from orchestr8.master.applications.planners.base import Planner
from orchestr8.master.applications.planners.compose_up import ComposeUpPlanner
from orchestr8.master.applications.planners.container import ContainerPlanner
from orchestr8.master.applications.planners.database import DatabasePlanner
from orchestr8.master.applications.planners.inputs import PlannerInputs
from orchestr8.master.applications.planners.live_project import LiveProjectPlanner
from orchestr8.master.applications.planners.project import ProjectPlanner
from orchestr8.master.applications.requester import RequesterApi


def planner_for(api: RequesterApi, request: ReleaseRequest, inputs: PlannerInputs) -> Planner:
    app, project = request.application, request.project
    if (request.images and not app.image) or (app.edit and project and not (project.text or project.bundle)):
        return LiveProjectPlanner(api, request, inputs)
    if request.up is not None:
        return ComposeUpPlanner(api, request, inputs)
    if request.project is not None or inputs.project is not None:  # a commit's request does not say what it holds
        return ProjectPlanner(api, request, inputs)
    return (DatabasePlanner if request.database else ContainerPlanner)(api, request, inputs)


def ingress_of(request: ReleaseRequest) -> str:
    """Return the name of the Ingress that the release manages, or ""."""
    if request.application.removes_site:
        return ""
    if request.project is not None and request.up is None:
        return ingress_name(request.project.name)
    return request.application.name if request.is_for_container else ""


def is_recorded(request: ReleaseRequest) -> bool:
    """Return whether the Application records the request's options.

    A database is no application. `compose up` has no options to keep, so its project is simply adopted.
    """
    return request.database is None and request.up is None
