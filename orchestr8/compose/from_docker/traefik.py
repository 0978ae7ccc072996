"""Translate Traefik's routers to Ingresses. A request that Traefik rejected is never served: if in doubt, refuse.

Traefik gives a request to the matching router with the highest priority, and Ingress to the longest path. Each path of
a host therefore gets the router with the highest priority among those that cover all of its requests.

Source: Traefik's documentation of the Docker provider, versions 2 and 3.
"""

from __future__ import annotations

import base64
import dataclasses
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass

from orchestr8.applications.names import digest, object_name
from orchestr8.applications.objects import HTTP_ONLY, INGRESS_CLASS, LITERAL_PATHS, STRIP_PREFIX, USE_CLUSTER_CA
from orchestr8.compose.from_docker.traefik_config import items
from orchestr8.compose.from_docker.traefik_routers import (
    BY_HAND,
    HTTP,
    HTTPS,
    NGINX,
    Action,
    Router,
    RouterReader,
    RouterTarget,
)
from orchestr8.compose.from_docker.traefik_rules import RequestSet
from orchestr8.compose.from_docker.traefik_setup import (
    MIDDLEWARES,
    SERVICES,
    TraefikSetup,
    check_names,
    is_exposed,
    is_routed,
    lower_keys,
    service_labels,
    setup_secret,
)
from orchestr8.compose.objects import SERVICE_LABEL, Notes, Object, label_value, labels, new_object, repository_of
from orchestr8.compose.project import Project
from orchestr8.compose.workloads import UNREAD_ROUTES

# These objects lack the project's label, so that a site still has its route after `compose down` and `compose up`.
ROUTE_LABEL = "compose.orchestr8.io/routes-of"


@dataclass(frozen=True, slots=True, kw_only=True)
class TraefikRoute:
    """The requests for a host and path that go to a service. ``users`` are the lines of an htpasswd file."""

    host: str
    path: str
    path_type: str
    service: str
    port: int
    has_http: bool
    has_https: bool
    has_acme: bool
    users: tuple[str, ...]
    annotations: tuple[tuple[str, str], ...]

    @property
    def url(self) -> str:
        return f"{'https' if self.has_https else 'http'}://{self.host}{self.path}"

    @property
    def ingress_name(self) -> str:
        return object_name(self.host, digest([self.host, self.path, self.path_type])[:4])


def find_routes(project: Project, setup: TraefikSetup, notes: Notes) -> list[TraefikRoute]:
    """Return the routes of the selected services.

    The longest paths are first, so that a protected path has its Ingress before an open one could get its requests.
    """
    written = {name: service_labels(project, name) for name in {**project.all_services, **project.services}}
    exposed = {name: lower_keys(each) for name, each in written.items() if is_exposed(each, setup.settings)}
    selected = {name: each for name, each in exposed.items() if name in project.services}
    check_names(list(selected.values()), [], notes)
    _check_spelling([written[name] for name in selected], notes)
    defined = {key: value for each in (*exposed.values(), *selected.values()) for key, value in each.items()}
    reader = RouterReader(setup.settings, setup.middlewares | defined)
    routers = [*reader.redirections(notes), *reader.other_routers(setup.routers)]
    unselected = list[Router]()
    for name, service in {**project.all_services, **project.services}.items():
        if name in selected:
            own_notes = notes.below(f"services.{name}.labels")
            routers += reader.own_routers(name, selected[name], setup.exposed_ports.get(name, []), own_notes)
        elif name in project.services and is_routed(written[name]):
            notes.warn(name, "it gets no Ingress, because Traefik's constraints or exposedByDefault exclude it")
        elif name in exposed and not service.get("profiles") and repository_of(service.get("image", "")) != "traefik":
            unselected += reader.other_routers(exposed[name])
    routes: dict[str, TraefikRoute] = {}
    for requests in _request_sets(routers):
        try:
            route = _route(requests, routers, unselected)
            if route and (other := routes.setdefault(route.ingress_name, route)) is not route:
                raise ValueError(f"its Ingress would have the same name as that of {other.url}: change the path")
        except ValueError as error:
            notes.refuse(requests.host + requests.path, f"{error}, or {BY_HAND}")
    return list(routes.values())


def _check_spelling(written: Sequence[Mapping[str, str]], notes: Notes) -> None:
    """Traefik ignores the case of a label's key, but disables a router that spells a name in another case."""
    for prefix, suffix in ((MIDDLEWARES, ".middlewares"), (SERVICES, ".service")):
        pairs = [(key, value) for each in written for key, value in each.items() if key.lower().startswith("traefik.")]
        names = {key.split(".")[3] for key, _ in pairs if key.lower().startswith(prefix)}
        for key, value in (each for each in pairs if each[0].lower().endswith(suffix)):
            for name in {each.removesuffix("@docker") for each in items(value)} - names:
                if name.lower() in map(str.lower, names):
                    notes.refuse(key, f"{name} is defined in another case: use the same spelling")


def _request_sets(routers: Sequence[Router]) -> list[RequestSet]:
    """Return each path that a router names on a host of the project, with the most specific first."""
    own = (router for router in routers if any(isinstance(each, RouterTarget) for each in router.actions.values()))
    hosts = dict.fromkeys(each.host for router in own for each in router.requests)
    named = [each for router in routers for each in router.requests]
    found = (RequestSet(host, each.path, each.is_prefix) for host in hosts for each in named if each.host in ("", host))
    return sorted(dict.fromkeys(found), key=lambda each: (-len(each.path), each.is_prefix))


def _route(requests: RequestSet, routers: Sequence[Router], unselected: Sequence[Router]) -> TraefikRoute | None:
    """Return the route for requests that no longer path takes, unless a shorter path is enough. Raises ValueError."""
    winners = {port: each for port in (HTTP, HTTPS) if (each := _winner(requests, port, routers, unselected))}
    if not any(each[1:3] == requests[1:3] for router in winners.values() for each in _covering(router, requests)):
        return None
    served = {
        port: _with_stripped_prefix(action, requests, router)
        for port, router in winners.items()
        if isinstance(action := router.actions[port], RouterTarget)
    }
    if not served:
        raise ValueError(f"{winners[HTTP].name} redirects to HTTPS, where no router serves it: add one")
    if len(set(served.values())) > 1:
        raise ValueError(
            f"{winners[HTTP].name} and {winners[HTTPS].name} serve it differently over HTTP and HTTPS: give them the "
            "same middlewares and service, redirect HTTP to HTTPS"
        )
    target = next(iter(served.values()))
    return TraefikRoute(
        host=requests.host,
        path=requests.path,
        path_type="Prefix" if requests.is_prefix else "Exact",
        service=target.service,
        port=target.port,
        has_http=HTTP in served,
        has_https=HTTPS in served,
        has_acme=HTTPS in served and winners[HTTPS].has_acme,
        users=target.users,
        annotations=tuple(sorted(target.annotations)),
    )


def _covering(router: Router, requests: RequestSet) -> list[RequestSet]:
    return [each for each in router.requests if each.covers(requests)]


def _winner(requests: RequestSet, port: int, routers: Sequence[Router], unselected: Sequence[Router]) -> Router | None:
    """Return the router that takes the requests on a port, or None if no selected service has a router for them."""
    matching = [each for each in (*routers, *unselected) if port in each.actions and _covering(each, requests)]
    own = next((each for each in matching if isinstance(each.actions[port], RouterTarget)), None)
    if own is None:
        return None
    highest = max(each.priority for each in matching)
    winner, *tied = (each for each in matching if each.priority == highest)
    for other in (each for each in (winner, *tied) if each.actions[port] is Action.ELSEWHERE):
        fix = "run `up` for all services" if other in unselected else "remove that router"
        raise ValueError(f"{other.name} may take requests from {own.name}: {fix}, change the priorities")
    for other in (each for each in tied if each.actions[port] != winner.actions[port]):
        raise ValueError(f"{winner.name} and {other.name} have the same priority: set a higher priority for one")
    return winner


def _with_stripped_prefix(target: RouterTarget, requests: RequestSet, router: Router) -> RouterTarget:
    """Choose the first prefix that applies, which must be the same for all of the requests."""
    plain = dataclasses.replace(target, stripped_prefixes=())
    for prefix in target.stripped_prefixes:
        if requests.path.startswith(prefix):
            added = {(STRIP_PREFIX, prefix), (f"{NGINX}x-forwarded-prefix", prefix)}
            return dataclasses.replace(plain, annotations=plain.annotations | added)
        if requests.covers(RequestSet(requests.host, prefix)):
            raise ValueError(f"{router.name} strips {prefix} from only some requests: add a router for that path")
    return plain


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
    annotations = dict(route.annotations) | {LITERAL_PATHS: "true"}
    if route.users:
        secret, users = object_name(route.ingress_name, "users"), "".join(f"{each}\n" for each in route.users)
        annotations |= {f"{NGINX}auth-type": "basic", f"{NGINX}auth-secret": secret}
        yield new_object("Secret", secret, own, data={"auth": base64.b64encode(users.encode()).decode()})
    is_string_prefix = route.path_type == "Prefix" and route.path != "/"
    rule = {
        "path": f"{route.path}*" if is_string_prefix else route.path,
        "pathType": "ImplementationSpecific" if is_string_prefix else route.path_type,
        "backend": {"service": {"name": backend, "port": {"number": route.port}}},
    }
    spec: Object = {"ingressClassName": INGRESS_CLASS, "rules": [{"host": route.host, "http": {"paths": [rule]}}]}
    if route.has_https:
        spec["tls"] = [{"hosts": [route.host], "secretName": tls_secret_name(route.host)}]
        annotations |= {USE_CLUSTER_CA: "true"} | ({} if route.has_http else {f"{NGINX}force-ssl-redirect": "true"})
    else:
        annotations[HTTP_ONLY] = "true"
    ingress = new_object("Ingress", route.ingress_name, own, spec=spec)
    yield ingress | {"metadata": ingress["metadata"] | {"annotations": annotations}}


def tls_secret_name(host: str) -> str:
    return f"{host}-tls"
