"""Load a Compose project: select its services, check their references, and read the files that they use."""

from __future__ import annotations

import graphlib
import re
import stat
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from orchestr8.applications.project_request import ProjectSettings
from orchestr8.compose.coolify.dialect import Template
from orchestr8.compose.coolify.generated import GENERATED
from orchestr8.compose.files import INTERPOLATED, VARIABLES, Model, Options, ProjectFiles, may_be_secret
from orchestr8.compose.settings import SETTINGS_KEY, read_settings
from orchestr8.compose.shapes import KeyProblem
from orchestr8.manifests.manifest_text import ManifestError

Service = dict[str, Any]
FROM_ENV_FILES = "x-from-env-files"  # on a service: env file variables that `environment` does not override
COPY_BYTES = 1000 * 1024  # a ConfigMap or Secret holds 1 MiB
COPY_FILES = 500
_NAME = re.compile(r"[a-zA-Z0-9._-]+")
_NAMESPACE_KEYS = ("network_mode", "ipc", "pid")
_SECTIONS = ("networks", "volumes", "secrets", "configs")


@dataclass(frozen=True, slots=True)
class Project:
    """A project in the long syntax. ``where`` lists its files for error messages.

    ``services`` are the services to run, in dependency order. ``all_services`` also includes the inactive ones.
    Networks, volumes, secrets and configs are limited to those that ``services`` use.
    """

    name: str
    directory: Path
    where: str
    services: Mapping[str, Service]
    all_services: Mapping[str, Service]
    networks: Mapping[str, Model]
    volumes: Mapping[str, Model]
    secrets: Mapping[str, Model]
    configs: Mapping[str, Model]
    unset_variables: tuple[str, ...]
    all_secrets: Mapping[str, Model]  # including those that only builds use
    settings: ProjectSettings = field(default_factory=ProjectSettings)
    template: Template | None = None
    hides_release_command: bool = False  # it has a variable


@dataclass(frozen=True, slots=True)
class LocalFile:
    """A file on the local machine."""

    content: bytes
    mode: int


def load(options: Options, chosen: Sequence[str] = ()) -> Project:
    """Load the services of the active profiles, or the ``chosen`` services and their dependencies.

    Raises ManifestError.
    """
    return load_files(ProjectFiles(options), options.profiles, chosen)


def load_files(files: ProjectFiles, profiles: Sequence[str] = (), chosen: Sequence[str] = ()) -> Project:
    template, model = files.translate_template(), files.model()
    profiles = profiles or files.scope.variables.get("COMPOSE_PROFILES", "").split(",")
    written = model.get("services", {})
    containers = {each["container_name"]: name for name, each in written.items() if "container_name" in each}
    everything = {name: _with_implied(_with_service_names(each, containers)) for name, each in written.items()}
    try:
        order = _dependency_order(everything, {each.strip() for each in profiles}, chosen)
        stand_ins = files.stand_ins([each for name in order for each in everything[name].get("env_file", ())])
        services = {name: _with_files_read(everything[name], files, stand_ins) for name in order}
        used: dict[str, Any] = {section: _used(section, model, services) for section in _SECTIONS}
        hosts = [each.host for each in template.sites[:1] if each.host] if template else []
        used["hides_release_command"] = "release_command" in model.get(SETTINGS_KEY, {}).pop(INTERPOLATED, ())
        used["settings"] = read_settings({"hosts": hosts} | model.get(SETTINGS_KEY, {}), everything, services)
        if template and (empty := sorted(filter(GENERATED.fullmatch, files.usage.unset))):
            raise KeyProblem(empty[0], "a generated value is available only in the template itself: use it there")
    except KeyProblem as error:
        raise ManifestError(files.where, str(error)) from error
    unset = tuple(sorted(files.usage.unset))
    used |= {"all_secrets": model.get("secrets", {}), "template": template}
    return Project(files.name, files.scope.directory, files.where, services, everything, **used, unset_variables=unset)


def shared_namespaces(service: Service) -> dict[str, str]:
    """Return the services whose namespaces a service joins, by key."""
    modes = {key: service.get(key, "") for key in _NAMESPACE_KEYS}
    return {key: mode.removeprefix("service:") for key, mode in modes.items() if mode.startswith("service:")}


def _with_service_names(service: Service, containers: Mapping[str, str]) -> Service:
    """Replace ``container:NAME`` with ``service:NAME`` where the container is one of the project's."""
    modes = {key: service.get(key, "").partition(":") for key in _NAMESPACE_KEYS}
    own = {
        key: containers[name] for key, (kind, _, name) in modes.items() if kind == "container" and name in containers
    }
    return service | {key: f"service:{name}" for key, name in own.items()}


def _with_implied(service: Service) -> Service:
    """Return a service with the default network, and the dependencies that other keys imply."""
    restarting = [link.partition(":")[0] for link in service.get("links", ())]
    restarting += shared_namespaces(service).values()
    volume_sources = [
        each.partition(":")[0] for each in service.get("volumes_from", ()) if not each.startswith("container:")
    ]
    written: Model = {name: {} for name in volume_sources} | {name: {"restart": True} for name in restarting}
    written |= service.get("depends_on", {})
    depends_on = {name: {"condition": "service_started", "required": True, **each} for name, each in written.items()}
    networks = service.get("networks") or ({} if service.get("network_mode") else {"default": {}})
    return {**service, "depends_on": depends_on, "networks": networks}


def _dependency_order(services: Mapping[str, Service], profiles: set[str], chosen: Sequence[str]) -> list[str]:
    for name in chosen:
        if name not in services:
            raise KeyProblem("", f"unknown service {name!r}; the project has {', '.join(services)}")
        profiles = profiles | set(services[name].get("profiles", ()))
    active = [
        name
        for name, service in services.items()
        if "*" in profiles or not service.get("profiles") or profiles.intersection(service["profiles"])
    ]
    if not active:
        raise KeyProblem(
            "services",
            "every service has a profile: choose one with --profile" if services else "no services are defined",
        )
    needs: dict[str, list[str]] = {}
    waiting = list(chosen or active)
    for name in waiting:
        if not _NAME.fullmatch(name):
            raise KeyProblem(f"services.{name}", "a name may contain only letters, digits and . _ -")
        if name not in needs:
            needs[name] = _dependencies(name, services, active)
            # A pod is replaced as a whole, so it needs all of its services.
            waiting += [*needs[name], *(each for each in active if name in shared_namespaces(services[each]).values())]
    try:
        return list(graphlib.TopologicalSorter(needs).static_order())
    except graphlib.CycleError as error:
        cycle = " -> ".join(reversed(error.args[1]))
        raise KeyProblem(f"services.{error.args[1][0]}.depends_on", f"dependency cycle: {cycle}") from error


def _dependencies(name: str, services: Mapping[str, Service], active: Sequence[str]) -> list[str]:
    for other, dependency in services[name]["depends_on"].items():
        if other not in services:
            raise KeyProblem(f"services.{name}.depends_on", f"unknown service {other!r}")
        if other not in active and dependency["required"]:
            raise KeyProblem(f"services.{name}.depends_on", f"{other} needs --profile {services[other]['profiles'][0]}")
    return [other for other in services[name]["depends_on"] if other in active]


def _with_files_read(service: Service, files: ProjectFiles, stand_ins: Mapping[str, Mapping[str, str]]) -> Service:
    variables = service[VARIABLES]
    written = service.get("environment", {})
    values = {name: variables.get(name) if value is None else value for name, value in written.items()}
    environment = {name: value for name, value in values.items() if value is not None}
    from_files: dict[str, str] = {}
    for each in service.get("env_file", ()):
        if each["path"] in stand_ins:
            from_files |= stand_ins[each["path"]]
        elif each.get("required", True) or files.exists(Path(each["path"])):
            known = {**from_files, **environment, **variables}
            from_files |= files.env_file(Path(each["path"]), known, raw=each.get("format") == "raw")
    labels: dict[str, str] = {}
    for path in service.get("label_file", ()):
        labels |= files.env_file(Path(path), labels)
    passed = (name for name, value in written.items() if value is None and may_be_secret([name], variables))
    return service | {
        "environment": environment,
        INTERPOLATED: [*service[INTERPOLATED], *(f"environment.{name}" for name in passed)],
        FROM_ENV_FILES: {name: value for name, value in from_files.items() if name not in written},
        "labels": labels | service.get("labels", {}),
    }


def _used(section: str, model: Model, services: Mapping[str, Service]) -> dict[str, Model]:
    """Return the definitions of a section that the services use."""
    defined = ({"default": {}} if section == "networks" else {}) | model.get(section, {})
    used = {}
    for name, service in services.items():
        for each in service.get(section, ()):
            source = each if section == "networks" else each.get("source")
            if section == "volumes" and (each["type"] != "volume" or not source):
                continue
            if source not in defined:
                hint = "; write a directory as ./DIRECTORY" if section == "volumes" else ""
                raise KeyProblem(f"services.{name}.{section}", f"{source!r} is not in the top-level {section}{hint}")
            used[source] = defined[source]
    return used


def read_local(path: str) -> dict[str, LocalFile]:
    """Return the files under a directory by relative path, or a single file under the name "".

    Raises ValueError if they cannot be copied into one object.
    """
    root, found, bytes_left = Path(path), dict[str, LocalFile](), COPY_BYTES
    waiting = [root]
    try:
        for each in waiting:
            mode = each.stat().st_mode
            if stat.S_ISDIR(mode) and (each == root or not each.is_symlink()):
                waiting += sorted(each.iterdir())
            elif stat.S_ISREG(mode):
                with each.open("rb") as file:
                    content = file.read(bytes_left + 1)
                bytes_left -= len(content)
                found["" if each == root else str(each.relative_to(root))] = LocalFile(content, mode & 0o777)
            else:
                raise ValueError(f"{each} is not a regular file")
            if bytes_left < 0 or len(waiting) > COPY_FILES:
                raise ValueError(f"{path} has more than 1 MB or {COPY_FILES} files")
    except OSError as error:
        raise ValueError(f"{error.filename}: {error.strerror}") from error
    if not found:
        raise ValueError(f"{path} has no files")
    return found
