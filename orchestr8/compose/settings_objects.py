"""Give a converted project the release command and the databases of its ``x-orchestr8`` key. Pure."""

from __future__ import annotations

from msgspec.structs import replace

from orchestr8.applications.databases.engines import ENGINES
from orchestr8.applications.objects import DATABASE_URL, set_annotation
from orchestr8.applications.project_request import ProjectDatabase
from orchestr8.applications.release_request import RELEASE_COMMAND
from orchestr8.compose.convert import ConvertedProject
from orchestr8.compose.project import Project
from orchestr8.manifests.manifest_text import ManifestError


def use_release_command(project: Project, converted: ConvertedProject, main: str, given: str | None) -> None:
    """Record the command on the main Deployment, where a release looks for it. Raises ManifestError."""
    command = project.settings.release_command if given is None else given
    if not command or (main in project.all_services and main not in project.services):
        return
    if main not in converted.services or converted.services[main][-1]["kind"] != "Deployment":
        problem = "set x-orchestr8.service to the service whose image runs it, which must be a server with its own pod"
        raise ManifestError(project.where, f"x-orchestr8.release_command: {problem}")
    set_annotation(converted.services[main][-1], RELEASE_COMMAND, command)


def use_databases(project: Project, converted: ConvertedProject, main: str) -> list[ProjectDatabase]:
    """Give the services their databases' URLs, and return the databases with their clients. Raises ManifestError."""
    containers, databases = converted.containers, []
    default = tuple(name for name, each in project.all_services.items() if name == main or "build" in each)
    for database in project.settings.databases:
        name, clients = database.request.name, database.services or default
        variable, key = database.variable or ENGINES[database.request.engine].variable, f"x-orchestr8.databases.{name}"
        if not clients:
            raise ManifestError(project.where, f"{key}.services: list the services that get {variable}")
        for service in filter(containers.__contains__, clients):
            variables = containers[service].get("env", [])
            if any(each["name"] == variable for each in variables):
                problem = f"{service} already has the variable {variable}: remove it, or choose another `variable`"
                raise ManifestError(project.where, f"{key}: {problem}")
            source = {"secretKeyRef": {"name": name, "key": DATABASE_URL}}
            containers[service]["env"] = [*variables, {"name": variable, "valueFrom": source}]
        databases.append(replace(database, services=clients))
    return databases
