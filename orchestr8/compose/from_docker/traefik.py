"""Translate Traefik's labels to Ingresses. Whatever might restrict access is either enforced or refused.

Source: Traefik's documentation of the Docker provider, versions 2 and 3.
"""

from __future__ import annotations

import base64
import dataclasses
import re
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass

from orchestr8.compose.from_docker.containers import DockerContainer
from orchestr8.compose.from_docker.traefik_setup import TraefikSetup, setup_secret
from orchestr8.compose.objects import (
    SERVICE_LABEL,
    Notes,
    Object,
    digest,
    label_value,
    labels,
    new_object,
    object_name,
    repository_of,
)
from orchestr8.compose.project import Project
from orchestr8.compose.workloads import UNREAD_ROUTES
from orchestr8.manifests.application import INGRESS_CLASS, REDIRECT_TO_HTTPS, USE_CLUSTER_CA, host_problem

# These objects lack the project's label, so that a site still has its route after `compose down` and `compose up`.
ROUTE_LABEL = "compose.orchestr8.io/routes-of"
_NGINX = "nginx.ingress.kubernetes.io/"
_HTTP, _HTTPS = 80, 443
_USUAL_ENTRY_POINTS = {"web": _HTTP, "http": _HTTP, "websecure": _HTTPS, "web-secure": _HTTPS, "https": _HTTPS}
_HOSTS = r"Host\(`[^`]+`(?:,`[^`]+`)*\)"
_ANY_HOST = rf"{_HOSTS}(?:\|\|{_HOSTS})*"
_PATH = r"(?P<kind>PathPrefix|Path)\(`(?P<path>/[\w./~-]*)`\)"
_RULES = (_ANY_HOST, rf"\({_ANY_HOST}\)", rf"(?:{_HOSTS}|\({_ANY_HOST}\))&&{_PATH}", rf"{_PATH}&&{_HOSTS}")
_HARMLESS_MIDDLEWARES = ("compress", "headers", "retry", "buffering")
_ROUTER_KEYS = re.compile(r"rule|entrypoints|middlewares|service|priority|tls|tls\.certresolver|tls\.domains\[.*")
_MIDDLEWARES = "traefik.http.middlewares."
_ROUTING_SETTINGS = ("entrypoints.", "providers.docker.exposedbydefault")
_BY_HAND = "remove the label, and write an Ingress (docs/guide/migrate-ingress.md)"


@dataclass(frozen=True, slots=True)
class TraefikRoute:
    """The requests for a host and path that go to a service. ``users`` are the lines of an htpasswd file."""

    host: str
    path: str
    path_type: str
    service: str
    port: int
    has_http: bool = False
    has_https: bool = False
    has_acme: bool = False
    users: tuple[str, ...] = ()
    annotations: tuple[tuple[str, str], ...] = ()

    @property
    def url(self) -> str:
        return f"{'https' if self.has_https else 'http'}://{self.host}{self.path}"

    @property
    def ingress_name(self) -> str:
        return object_name(self.host, digest([self.host, self.path, self.path_type])[:4])


def is_traefik(container: DockerContainer) -> bool:
    """Return whether the container is a Traefik that reads Docker's labels."""
    has_socket = any(each.source.endswith("docker.sock") for each in container.mounts or ())
    has_provider = any(key.startswith("providers.docker") for key in _static_settings(container))
    return repository_of(container.config.image) == "traefik" and (has_socket or has_provider)


def is_routed(container: DockerContainer) -> bool:
    """Return whether a container has labels for which Traefik sends it requests."""
    written = _lower_keys(container.labels)
    has_router = any(re.match(r"traefik\.((http|tcp|udp)\.routers|frontend)\.", key) for key in written)
    return written.get("traefik.enable", str(has_router)).lower() == "true"


def find_setup(
    project: Project, containers: Sequence[DockerContainer], proxies: Sequence[DockerContainer]
) -> TraefikSetup:
    """Any of the ``containers`` may define a middleware. Unused ones may have other sites' passwords."""
    settings = {key: value for each in proxies for key, value in _static_settings(each).items()}
    settings = {key: value for key, value in settings.items() if key.startswith(_ROUTING_SETTINGS)}
    written = [_lower_keys(each["labels"]) for each in project.services.values()]
    lists = (value for each in (settings, *written) for key, value in each.items() if key.endswith(".middlewares"))
    used = tuple(f"{_MIDDLEWARES}{name.lower().removesuffix('@docker')}." for each in lists for name in _items(each))
    defined = {key: value for each in containers for key, value in _lower_keys(each.labels).items()}
    exposed: dict[str, set[str]] = {}
    for each in (each for each in containers if each.belongs_to(project.name)):
        exposed.setdefault(each.service, set()).update(each.config.exposed_ports or ())
    return TraefikSetup(
        settings=settings,
        middlewares={
            key: value
            for key, value in defined.items()
            if key.startswith(used) and not any(key in each for each in written)
        },
        exposed_ports={name: sorted(ports) for name, ports in exposed.items()},
    )


def find_routes(project: Project, setup: TraefikSetup, notes: Notes) -> list[TraefikRoute]:
    """Return the routes of the selected services."""
    everything = (*project.all_services.values(), *project.services.values())
    defined = setup.middlewares | {
        key: value for each in everything for key, value in _lower_keys(each.get("labels", {})).items()
    }
    by_default = setup.settings.get("providers.docker.exposedbydefault", "true")
    routes: dict[str, TraefikRoute] = {}
    for name, service in project.services.items():
        written, own_notes = _lower_keys(service["labels"]), notes.below(f"services.{name}.labels")
        if written.get("traefik.enable", by_default).lower() != "true":
            continue
        exposed = setup.exposed_ports.get(name, [])
        translator = _Translator(name, written, defined, setup.settings, exposed, own_notes)
        for route in translator.routes():
            other = routes.setdefault(route.ingress_name, route)
            if _without_schemes(other) != _without_schemes(route):
                own_notes.refuse("traefik.http.routers", f"two different routers serve {route.url}: {_BY_HAND}")
            routes[route.ingress_name] = dataclasses.replace(
                route,
                has_http=route.has_http or other.has_http,
                has_https=route.has_https or other.has_https,
                has_acme=route.has_acme or other.has_acme,
            )
    return list(routes.values())


def obsolete_warnings(project: Project) -> set[str]:
    """Return the conversion's warnings that do not apply once Traefik's labels are translated."""
    return {
        f"services.{name}.labels: {UNREAD_ROUTES}"
        for name, service in project.services.items()
        if any(key.startswith("traefik.") for key in service["labels"])
    }


def setup_object(project: str, setup: TraefikSetup) -> Object:
    return setup_secret(project, setup, {ROUTE_LABEL: object_name(project)})


def route_objects(project: str, routes: Sequence[TraefikRoute], owners: Mapping[str, str]) -> list[Object]:
    """Return the objects that serve the routes. ``owners`` has the service that owns each service's pod."""
    found: dict[tuple[str, str], Object] = {}
    for route in routes:
        own = {ROUTE_LABEL: object_name(project), SERVICE_LABEL: label_value(route.service)}
        backend, selector = object_name(route.service, "http", str(route.port)), labels(project, owners[route.service])
        ports = [{"port": route.port, "protocol": "TCP"}]
        # The proxies use their nodes' addresses, which no pod selector matches.
        policy = {"podSelector": {"matchLabels": selector}, "ingress": [{"ports": ports}]}
        objects = [
            new_object("Service", backend, own, spec={"selector": selector, "ports": ports}),
            new_object("NetworkPolicy", backend, own, spec=policy),
            *_ingress_objects(route, backend, own),
        ]
        found |= {(each["kind"], each["metadata"]["name"]): each for each in objects}
    return list(found.values())


def _ingress_objects(route: TraefikRoute, backend: str, own: dict[str, str]) -> Iterator[Object]:
    annotations, path = dict(route.annotations), route.path
    if route.users:
        secret, users = object_name(route.ingress_name, "users"), "".join(f"{each}\n" for each in route.users)
        annotations |= {f"{_NGINX}auth-type": "basic", f"{_NGINX}auth-secret": secret}
        yield new_object("Secret", secret, own, data={"auth": base64.b64encode(users.encode()).decode()})
    if is_rewritten := f"{_NGINX}rewrite-target" in annotations:
        path = path.rstrip("/").replace(".", r"\.") + "(/|$)(.*)"
    rule = {
        "path": path,
        "pathType": "ImplementationSpecific" if is_rewritten else route.path_type,
        "backend": {"service": {"name": backend, "port": {"number": route.port}}},
    }
    spec: Object = {"ingressClassName": INGRESS_CLASS, "rules": [{"host": route.host, "http": {"paths": [rule]}}]}
    if route.has_https:
        spec["tls"] = [{"hosts": [route.host], "secretName": tls_secret_name(route.host)}]
        annotations |= {USE_CLUSTER_CA: "true"} | ({} if route.has_http else {REDIRECT_TO_HTTPS: "true"})
    ingress = new_object("Ingress", route.ingress_name, own, spec=spec)
    yield ingress | {"metadata": ingress["metadata"] | {"annotations": annotations}}


def tls_secret_name(host: str) -> str:
    return f"{host}-tls"


class _Translator:
    """Translates the routers of one service."""

    def __init__(
        self,
        service: str,
        written: Mapping[str, str],
        defined: Mapping[str, str],
        settings: Mapping[str, str],
        exposed: Sequence[str],
        notes: Notes,
    ) -> None:
        self._service, self._written, self._defined, self._settings = service, written, defined, settings
        self._exposed, self._notes = exposed, notes

    def routes(self) -> Iterator[TraefikRoute]:
        for key in self._written:
            if re.match(r"traefik\.(tcp|udp|frontend|[\w-]+\.frontend)\.", key):
                self._notes.refuse(key, f"only the HTTP routers of Traefik 2 and 3 are translated: {_BY_HAND}")
        routers = _groups(self._written, "traefik.http.routers.")
        if not routers and "traefik.enable" in self._written:
            self._notes.refuse("traefik.enable", "Traefik's default rule is not translated: add a Host rule")
        for name, router in routers.items():
            try:
                yield from self._translate(f"traefik.http.routers.{name}", router)
            except ValueError as error:
                self._notes.refuse(f"traefik.http.routers.{name}", f"{error}: {_BY_HAND}")

    def _translate(self, key: str, router: Mapping[str, str]) -> Iterator[TraefikRoute]:
        if unknown := [each for each in router if not _ROUTER_KEYS.fullmatch(each)]:
            raise ValueError(f"{unknown[0]} cannot be translated")
        hosts, path, path_type = _parse_rule(router.get("rule", ""))
        entry_points = self._entry_points(router)
        inherited = [_below(self._settings, f"entrypoints.{name}.http.") for name in entry_points]
        has_tls = router.get("tls", str(any(each.startswith("tls.") for each in router))).lower() == "true"
        is_plain = not has_tls and any(
            port == _HTTP and not any(each.startswith("redirections.") for each in options)
            for port, options in zip(entry_points.values(), inherited, strict=True)
        )
        route = TraefikRoute(
            "",
            path,
            path_type,
            self._service,
            0,
            has_http=is_plain,
            has_https=has_tls or _HTTPS in entry_points.values(),
            has_acme=any("tls.certresolver" in each for each in (router, *inherited)),
        )
        if any("tls.options" in each for each in inherited):
            raise ValueError("the TLS options of its entry point cannot be translated")
        for middleware in (name for each in (*inherited, router) for name in _items(each.get("middlewares", ""))):
            route = self._with_middleware(key, route, middleware)
        if route.has_http or route.has_https:  # otherwise it only redirects to HTTPS, as the Ingress does by itself
            route = self._with_backend(route, router.get("service", ""))
            yield from (dataclasses.replace(route, host=host) for host in hosts)

    def _entry_points(self, router: Mapping[str, str]) -> dict[str, int]:
        """Return the port of each of the router's entry points."""
        known: dict[str, int] = {}
        for name, options in _groups(self._settings, "entrypoints.").items():
            if "address" in options:
                # Traefik's container may publish another port, such as 8443, as 443.
                match = re.fullmatch(r"(?:0\.0\.0\.0)?:(\d+)(?:/tcp)?", options["address"])
                port = int(match[1]) if match else 0
                known[name] = port if port in (0, _HTTP, _HTTPS) else _USUAL_ENTRY_POINTS.get(name, 0)
        if not (names := _items(router.get("entrypoints", "").lower())):
            if not known:
                return {"web": _HTTP, "websecure": _HTTPS}
            names = [name for name, port in known.items() if port] or list(known)
        found = {name: known.get(name, _USUAL_ENTRY_POINTS.get(name, 0)) for name in names}
        if others := [name for name, port in found.items() if not port]:
            raise ValueError(
                f"the entry point {others[0]} may be private, because it is not port 80 or 443 of every address"
            )
        return found

    def _with_middleware(self, key: str, route: TraefikRoute, name: str) -> TraefikRoute:
        kinds = _groups(self._defined, f"{_MIDDLEWARES}{name.lower().removesuffix('@docker')}.")
        if len(kinds) != 1:
            raise ValueError(f"the middleware {name} is not defined in labels")
        ((kind, options),) = kinds.items()
        added = dict(route.annotations)
        if kind == "redirectscheme" and options.get("scheme") == "https":
            return dataclasses.replace(route, has_http=False)
        if kind == "basicauth" and "users" in options and options.keys() <= {"users", "realm"} and not route.users:
            return dataclasses.replace(route, users=tuple(_items(options["users"])))
        if kind in ("ipallowlist", "ipwhitelist") and options.keys() == {"sourcerange"}:
            annotation, value = f"{_NGINX}allowlist-source-range", ",".join(_items(options["sourcerange"]))
        elif kind == "stripprefix" and options.get("prefixes", "").rstrip("/") == route.path.rstrip("/") != "":
            annotation, value = f"{_NGINX}rewrite-target", "/$2"
        elif kind in _HARMLESS_MIDDLEWARES:
            self._notes.ignore(f"{key}.middlewares", f"{name} ({kind}) is not translated")
            return route
        else:
            raise ValueError(f"the middleware {name} ({kind}) cannot be translated")
        if added.setdefault(annotation, value) != value:
            raise ValueError(f"it has two middlewares of the type {kind}")
        return dataclasses.replace(route, annotations=tuple(sorted(added.items())))

    def _with_backend(self, route: TraefikRoute, name: str) -> TraefikRoute:
        services = _groups(self._written, "traefik.http.services.")
        name = name.lower().removesuffix("@docker") or (next(iter(services)) if len(services) == 1 else "")
        if name not in services and (services or name):
            raise ValueError("its service is not defined in the labels of this container")
        options = services.get(name, {})
        exposed = sorted(int(each.removesuffix("/tcp")) for each in self._exposed if re.fullmatch(r"\d+/tcp", each))
        port = options.get("loadbalancer.server.port") or str(exposed[0] if exposed else "")
        if not port.isdecimal() or not 0 < int(port) < 1 << 16:
            raise ValueError("the service has no label loadbalancer.server.port and exposes no port")
        added = dict(route.annotations)
        if (scheme := options.get("loadbalancer.server.scheme", "http")) != "http":
            added[f"{_NGINX}backend-protocol"] = "HTTPS" if scheme == "https" else "GRPC"
        if any(each.startswith("loadbalancer.sticky") for each in options):
            added[f"{_NGINX}affinity"] = "cookie"
        return dataclasses.replace(route, port=int(port), annotations=tuple(sorted(added.items())))


def _parse_rule(rule: str) -> tuple[list[str], str, str]:
    """Return the hosts, the path and its type. Raises ValueError."""
    text = re.sub(r"\s", "", rule).replace('"', "`")
    if not (match := next(filter(None, (re.fullmatch(each, text) for each in _RULES)), None)):
        raise ValueError(f"the rule {rule!r} is not Host(...), with an optional Path or PathPrefix")
    hosts = [host.lower() for each in re.findall(_HOSTS, text) for host in re.findall("`([^`]+)`", each)]
    for host in filter(host_problem, hosts):
        raise ValueError(f"the host {host!r} {host_problem(host)}")
    found = match.groupdict()
    return hosts, found.get("path", "/"), "Exact" if found.get("kind") == "Path" else "Prefix"


def _without_schemes(route: TraefikRoute) -> TraefikRoute:
    return dataclasses.replace(route, has_http=False, has_https=False, has_acme=False)


def _static_settings(proxy: DockerContainer) -> dict[str, str]:
    """Return the settings in Traefik's environment and arguments."""
    variables = proxy.environment.items()
    settings = {name[8:].lower().replace("_", "."): value for name, value in variables if name.startswith("TRAEFIK_")}
    for option, has_value, value in (each.partition("=") for each in proxy.args or () if each.startswith("--")):
        settings[option[2:].lower()] = value if has_value else "true"
    return settings


def _lower_keys(written: Mapping[str, str | None]) -> dict[str, str]:
    return {key.lower(): value or "" for key, value in written.items()}


def _below(written: Mapping[str, str], prefix: str) -> dict[str, str]:
    return {key.removeprefix(prefix): value for key, value in written.items() if key.startswith(prefix)}


def _groups(written: Mapping[str, str], prefix: str) -> dict[str, dict[str, str]]:
    """Group the keys below a prefix by their next part."""
    groups: dict[str, dict[str, str]] = {}
    for key, value in _below(written, prefix).items():
        name, _, rest = key.partition(".")
        groups.setdefault(name, {})[rest] = value
    return groups


def _items(text: str) -> list[str]:
    return [each.strip() for each in text.split(",") if each.strip()]
