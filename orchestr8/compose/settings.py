"""Read the top-level ``x-orchestr8`` key, with which a Compose file describes its application. Pure."""

from __future__ import annotations

from collections.abc import Callable, Collection
from typing import Any

from orchestr8.api.validation import syntax
from orchestr8.applications.databases.objects import DatabaseRequest, check_request
from orchestr8.applications.names import object_name
from orchestr8.applications.objects import HOSTS_MAX, host_problem, normalize_host, repeated_host
from orchestr8.applications.project_request import ProjectDatabase, ProjectSettings
from orchestr8.compose import values
from orchestr8.compose.shapes import KeyProblem, ListOf, MapOf, Shape, Short
from orchestr8.errors import Invalid

SETTINGS_KEY = "x-orchestr8"
_COMMAND_CHARS, _DATABASES_MAX = 4_096, 10


def _checked(parse: Callable[[Any], Any], find_problem: Callable[[Any], str]) -> Shape:
    def checked(value: Any) -> Any:
        if problem := find_problem(parsed := parse(value)):
            raise ValueError(f"{value!r:.80} {problem}")
        return parsed

    return checked


def _release_command(value: Any) -> str:
    """The error does not repeat the command, which may have a password."""
    if len(command := values.text(value)) > _COMMAND_CHARS or "\0" in command:
        raise ValueError(f"must have at most {_COMMAND_CHARS} characters, and no NUL character")
    return command


_HOSTS = ListOf(_checked(lambda value: normalize_host(values.text(value)), host_problem))
_DATABASE: Shape = {
    **dict.fromkeys(("engine", "version", "image", "size", "storage_class"), values.text),
    "variable": _checked(values.text, syntax.data_key),
    "services": ListOf(values.text),
}
SETTINGS: Shape = {
    "hosts": _HOSTS,
    "redirects": _HOSTS,
    "service": values.text,
    "port": _checked(values.count, syntax.port),
    "release_command": _release_command,
    "databases": MapOf(Short(lambda value: value if isinstance(value, dict) else {"engine": value}, _DATABASE)),
}


def read_settings(written: dict[str, Any], services: Collection[str], active: Collection[str]) -> ProjectSettings:
    """Check the merged key against the project's services. Raises KeyProblem."""
    hosts, redirects = tuple(written.get("hosts", ())), tuple(written.get("redirects", ()))
    if len(hosts + redirects) > HOSTS_MAX:
        raise KeyProblem(f"{SETTINGS_KEY}.hosts", f"list at most {HOSTS_MAX} host names, including redirects")
    if host := repeated_host(hosts, redirects):
        raise KeyProblem(f"{SETTINGS_KEY}.redirects", f"{host} is also in hosts: remove it from one of the lists")
    if written.get("service"):
        _check_service(f"{SETTINGS_KEY}.service", written["service"], services)
    if len(written.get("databases", ())) > _DATABASES_MAX:
        raise KeyProblem(f"{SETTINGS_KEY}.databases", f"list at most {_DATABASES_MAX} databases")
    databases = tuple(_database(name, each, services, active) for name, each in written.get("databases", {}).items())
    return ProjectSettings(**written | {"hosts": hosts, "redirects": redirects, "databases": databases})


def _database(
    name: str, written: dict[str, Any], services: Collection[str], active: Collection[str]
) -> ProjectDatabase:
    path, fields = f"{SETTINGS_KEY}.databases.{name}", {"engine": ""} | written
    variable, clients = fields.pop("variable", ""), tuple(fields.pop("services", ()))
    try:
        check_request(request := DatabaseRequest(name=name, **fields))
    except Invalid as error:
        cause = error.causes[0]
        key = {"name": "", "storageClass": ".storage_class"}.get(cause.field, f".{cause.field}")
        raise KeyProblem(path + key, cause.message) from error
    if name in map(object_name, active):
        raise KeyProblem(path, "a service has the same name: rename one of them, or give the service a profile")
    for each in clients:
        _check_service(f"{path}.services", each, services)
    return ProjectDatabase(request=request, variable=variable, services=clients)


def _check_service(path: str, name: str, services: Collection[str]) -> None:
    if name not in services:
        raise KeyProblem(path, f"unknown service {name!r}; the project has {', '.join(services)}")
