"""The facts besides a project's own labels that decide its routes. They are stored, so that Docker can be removed."""

from __future__ import annotations

import base64
import contextlib
import re
from collections.abc import Iterable, Mapping, Sequence

import msgspec

from orchestr8.applications.names import object_name
from orchestr8.compose.from_docker import traefik_config
from orchestr8.compose.from_docker.containers import DockerContainer
from orchestr8.compose.from_docker.traefik_config import groups, is_true, items
from orchestr8.compose.from_docker.traefik_rules import meets_constraints, parse_rule
from orchestr8.compose.objects import Notes, Object, new_object
from orchestr8.compose.project import Project
from orchestr8.errors import BadRequest

ROUTERS, SERVICES, MIDDLEWARES = (f"traefik.http.{each}." for each in ("routers", "services", "middlewares"))
_KEY = "setup.json"
_WITHOUT_ROUTES = "set traefik.enable=false for the services, and write Ingresses (docs/guide/migrate-ingress.md)"


class TraefikSetup(msgspec.Struct, frozen=True, kw_only=True, rename="camel"):
    """``middlewares`` and ``routers`` are labels from outside the project's services. Their keys are in lower case."""

    settings: dict[str, str]
    middlewares: dict[str, str]
    exposed_ports: dict[str, list[str]]  # by service
    routers: dict[str, str] = {}


def is_routed(labels: Mapping[str, str | None]) -> bool:
    """Return whether the labels ask Traefik for requests."""
    written = lower_keys(labels)
    has_router = any(re.match(r"traefik\.((http|tcp|udp)\.routers|frontend)\.", key) for key in written)
    return is_true(written.get("traefik.enable", str(has_router)))


def is_exposed(labels: Mapping[str, str], settings: Mapping[str, str]) -> bool:
    """Return whether a Traefik with these settings reads a container's labels. Raises ValueError."""
    by_default = settings.get("providers.docker.exposedbydefault", "true")
    try:
        is_selected = meets_constraints(settings.get("providers.docker.constraints", ""), labels)
    except ValueError as error:
        raise ValueError(f"providers.docker.constraints: {error}") from None
    return is_selected and is_true(lower_keys(labels).get("traefik.enable", by_default))


def service_labels(project: Project, name: str) -> dict[str, str]:
    """Return the labels that Docker Compose gives a service's containers."""
    written = (project.services.get(name) or project.all_services[name]).get("labels", {})
    added = {"com.docker.compose.project": project.name, "com.docker.compose.service": name}
    return {key: value or "" for key, value in written.items()} | added


def lower_keys(labels: Mapping[str, str | None]) -> dict[str, str]:
    return {key.lower(): value or "" for key, value in labels.items()}


def find_setup(project: Project, containers: Sequence[DockerContainer], notes: Notes) -> TraefikSetup:
    """Collect the setup from all containers of the host, including stopped ones, which may be moved next."""
    own = [each for each in containers if each.belongs_to(project.name) and each.service in project.services]
    written = {name: service_labels(project, name) for name in project.services}
    routed = list(filter(is_routed, written.values()))
    settings, from_files = _choose_proxy(containers, routed, notes) if routed else ({}, {})
    translated = {name: lower_keys(each) for name, each in written.items() if is_exposed(each, settings)}

    def is_other(container: DockerContainer) -> bool:
        if container.compose_label("project") != project.name:
            return True
        return container.service not in translated and (container.state.running or traefik_config.is_traefik(container))

    running_first = sorted(containers, key=lambda each: not each.state.running)
    others = [each for each in running_first if is_other(each) and is_exposed(each.labels, settings)]
    ours = list(translated.values())
    theirs = [*(lower_keys(each.labels) for each in others), from_files]
    if routed:
        _check_labels(own, written, settings, notes)
        check_names(ours, [lower_keys(each.labels) for each in others if each.state.running], notes)
    rules = " ".join(value.lower() for each in ours for key, value in each.items() if key.endswith(".rule"))
    routers = {
        f"{ROUTERS}{name if '@' in name else f'{name}@{owner}'}.{key}": value
        for owner, each in zip([*(each.name.replace(".", "-") for each in others), ""], theirs, strict=True)
        for name, router in groups(each, ROUTERS).items()
        if _may_compete(router.get("rule", ""), rules)
        for key, value in router.items()
    }
    exposed: dict[str, set[str]] = {}
    for each in own:
        exposed.setdefault(each.service, set()).update(each.config.exposed_ports or ())
    return TraefikSetup(
        settings=settings,
        middlewares=_used_middlewares([settings, routers], ours, theirs),
        exposed_ports={name: sorted(ports) for name, ports in exposed.items()},
        routers=routers,
    )


def check_names(ours: Sequence[Mapping[str, str]], theirs: Sequence[Mapping[str, str]], notes: Notes) -> None:
    """Refuse a name that several containers define. Traefik drops or merges these definitions."""
    for prefix in (ROUTERS, SERVICES, MIDDLEWARES):
        defined = [groups(each, prefix) for each in (*ours, *theirs)]
        for own in defined[: len(ours)]:
            for name, options in own.items():
                others = [each[name] for each in defined if each is not own and name in each]
                if any(prefix != MIDDLEWARES or each != options for each in others):
                    notes.refuse(prefix + name, "another container defines the same name: rename one of them")


def _choose_proxy(
    containers: Sequence[DockerContainer], routed: Sequence[Mapping[str, str]], notes: Notes
) -> tuple[dict[str, str], dict[str, str]]:
    """Return the settings and the file provider's labels of the Traefik that serves the project."""
    ranked: dict[tuple[bool, bool], dict[str, tuple[dict[str, str], dict[str, str]] | ValueError]] = {}
    for proxy in filter(traefik_config.is_traefik, containers):
        is_serving = True
        found: tuple[dict[str, str], dict[str, str]] | ValueError
        try:
            settings = traefik_config.routing_settings(proxy)
            is_serving = any(is_exposed(each, settings) for each in routed)
            found = settings, traefik_config.file_labels(proxy) if is_serving else {}
        except ValueError as error:
            found = error
        ranked.setdefault((is_serving, proxy.state.running), {})[proxy.name] = found
    best = ranked[max(ranked)] if ranked else {}
    first = next(iter(best.values()), None)
    if first is None:
        notes.refusals.append(
            "Docker has no Traefik container, whose settings may restrict access: run `docker compose create` in "
            f"Traefik's project, or {_WITHOUT_ROUTES}"
        )
    elif isinstance(first, ValueError):
        notes.refuse(next(iter(best)), f"{first}: change that, or {_WITHOUT_ROUTES}")
    elif max(ranked)[0] and any(each != first for each in best.values()):
        notes.refuse(", ".join(best), f"several Traefiks serve the project: keep one, or {_WITHOUT_ROUTES}")
    else:
        return first
    return {}, {}


def _check_labels(
    own: Sequence[DockerContainer], written: Mapping[str, Mapping[str, str]], settings: Mapping[str, str], notes: Notes
) -> None:
    """Traefik has read the containers' labels, which can also come from an image or from another file."""
    for container in own:
        labels = written[container.service]
        wanted, actual = lower_keys(labels), lower_keys(container.labels)
        lost = [key for key, value in actual.items() if key.startswith("traefik.") and wanted.get(key) != value]
        if is_routed(actual) and is_exposed(labels, settings) and not is_exposed(container.labels, settings):
            lost.append("the labels that Traefik's constraints test")
        if lost and is_true(wanted.get("traefik.enable", "true")):
            notes.refusals.append(
                f"{container.name} differs from the files in {', '.join(lost)}: add the labels to the files, choose "
                "the files that Docker used, or run `docker compose up -d` first"
            )


def _may_compete(rule: str, own_rules: str) -> bool:
    with contextlib.suppress(ValueError):
        return any(each.host in own_rules for each in parse_rule(rule, allows_lists=True))
    return bool(rule)


def _used_middlewares(
    users: Sequence[Mapping[str, str]], ours: Sequence[Mapping[str, str]], theirs: Sequence[Mapping[str, str]]
) -> dict[str, str]:
    """Return the labels of the middlewares that the project needs. Unused ones may have other sites' passwords."""
    unused = {name: options for each in reversed(theirs) for name, options in groups(each, MIDDLEWARES).items()}
    own = {name for each in ours for name in groups(each, MIDDLEWARES)}
    pending, found = [*users, *ours], dict[str, str]()
    while pending:
        lists = [value for key, value in pending.pop().items() if key.endswith(".middlewares")]
        for name in {each.lower().removesuffix("@docker") for each in items(",".join(lists))} - own:
            if options := unused.pop(name, None):
                found |= {f"{MIDDLEWARES}{name}.{key}": value for key, value in options.items()}
                pending.append(options)
    return found


def setup_secret(project: str, setup: TraefikSetup, own_labels: dict[str, str]) -> Object:
    """A middleware may contain password hashes."""
    data = {_KEY: base64.b64encode(msgspec.json.encode(setup)).decode()}
    return new_object("Secret", _secret_name(project), own_labels, data=data)


def read_setup(project: str, secrets: Iterable[Object]) -> TraefikSetup | None:
    """Return the setup if one of the Secrets has it. Raises BadRequest."""
    name = _secret_name(project)
    if (secret := next((each for each in secrets if each["metadata"]["name"] == name), None)) is None:
        return None
    try:
        return msgspec.json.decode(base64.b64decode(secret.get("data", {}).get(_KEY, "")), type=TraefikSetup)
    except msgspec.MsgspecError as error:
        raise BadRequest(
            f"the Secret {name} is corrupt ({error}): revert it, or delete it and edit the Ingresses yourself"
        ) from error


def _secret_name(project: str) -> str:
    return object_name(project, "traefik-setup")
