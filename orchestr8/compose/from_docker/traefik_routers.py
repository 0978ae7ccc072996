"""Determine which requests each of Traefik's routers takes, and what it does with them over HTTP and HTTPS."""

from __future__ import annotations

import contextlib
import dataclasses
import enum
import re
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass

from orchestr8.compose.from_docker.traefik_config import RULE_SYNTAX, below, groups, is_true, items
from orchestr8.compose.from_docker.traefik_rules import RequestSet, parse_rule
from orchestr8.compose.from_docker.traefik_setup import MIDDLEWARES, ROUTERS, SERVICES
from orchestr8.compose.objects import Notes
from orchestr8.util.addresses import parse_network

HTTP, HTTPS = 80, 443
NGINX = "nginx.ingress.kubernetes.io/"
BY_HAND = "set traefik.enable=false for the service, and write an Ingress (docs/guide/migrate-ingress.md)"
_REDIRECTION_PRIORITY = 2**63 - 2
_MIDDLEWARES_MAX = 100  # for one router, including those in chains
_ROUTER_KEYS = re.compile(
    r"rule|entrypoints|middlewares|service|priority|tls|tls\.certresolver|tls\.domains\[.*|observability\..*"
)
_SERVICE_KEYS = re.compile(
    r"loadbalancer\.(?:server\.(?:port|scheme|weight)|passhostheader|strategy|serverstransport"
    r"|(?:sticky|healthcheck|responseforwarding)\b.*)"
)
_UNKNOWN_LABEL = re.compile(
    r"traefik\.(?:tcp|udp|frontend|[\w-]+\.frontend|http(?!\.(?:routers|services|middlewares)\.))\."
)
# An application may rely on the proxy to overwrite a request header. Ours sets the X-Forwarded ones itself.
_RESTRICTING_HEADER_OPTION = re.compile(
    r"allowedhosts|sslhost|sslforcehost|customrequestheaders\.(?!x-forwarded-(?:proto|ssl|port|host)$)"
)


@dataclass(frozen=True, slots=True)
class RouterTarget:
    """Requests go to a port of a service. ``users`` are the lines of an htpasswd file."""

    service: str = ""
    port: int = 0
    users: tuple[str, ...] = ()
    stripped_prefixes: tuple[str, ...] = ()
    annotations: frozenset[tuple[str, str]] = frozenset()

    def with_annotation(self, name: str, value: str) -> RouterTarget:
        if dict(self.annotations).get(NGINX + name, value) != value:
            raise ValueError(f"two of its middlewares set {name}")
        return dataclasses.replace(self, annotations=self.annotations | {(NGINX + name, value)})


class Action(enum.Enum):
    REDIRECT = enum.auto()  # to HTTPS
    ELSEWHERE = enum.auto()  # anything that a router does which is not being translated


@dataclass(frozen=True, slots=True, kw_only=True)
class Router:
    """``name`` identifies the router in messages. ``actions`` has an entry for each port on which it takes requests."""

    name: str
    priority: int
    requests: Sequence[RequestSet]
    actions: Mapping[int, RouterTarget | Action]
    has_acme: bool = False


class RouterReader:
    """Reads routers from labels with keys in lower case. ``defined`` has the labels of all middlewares."""

    def __init__(self, settings: Mapping[str, str], defined: Mapping[str, str]) -> None:
        self._defined, self._allows_lists = defined, settings.get(RULE_SYNTAX, "v2") == "v2"
        self._entry_points = groups(settings, "entrypoints.")

    def redirections(self, notes: Notes) -> Iterator[Router]:
        """Yield the routers that Traefik creates for entry points that redirect."""
        for name, options in self._entry_points.items():
            if (port := self._port(name)) and (redirection := below(options, "http.redirections.entrypoint.")):
                try:
                    priority = _priority(redirection.get("priority", ""), _REDIRECTION_PRIORITY)
                except ValueError as error:
                    notes.refuse(f"entrypoints.{name}.http.redirections", f"{error}: correct Traefik's configuration")
                    continue
                actions = {port: Action.REDIRECT if port == HTTP else Action.ELSEWHERE}
                yield Router(name=f"entrypoints.{name}", priority=priority, requests=[RequestSet()], actions=actions)

    def other_routers(self, labels: Mapping[str, str]) -> Iterator[Router]:
        """Yield routers that are not translated, but compete for requests. If in doubt, they take more of them."""
        for name, router in groups(labels, ROUTERS).items():
            if not (rule := router.get("rule")):
                continue
            requests, priority = [RequestSet(is_approximate=True)], _REDIRECTION_PRIORITY
            with contextlib.suppress(ValueError):
                priority = _priority(router.get("priority", ""), len(rule.encode()))
                requests = parse_rule(rule, allows_lists=True)
            actions: dict[int, Action] = {}
            for port, options in self._listeners(router):
                actions[port] = Action.ELSEWHERE
                with contextlib.suppress(ValueError):
                    is_exact = port == HTTP and not any(each.is_approximate for each in requests)
                    if is_exact and any(_redirects(*each[1:]) for each in self._middlewares(options, router)):
                        actions[port] = Action.REDIRECT
            yield Router(name=ROUTERS + name, priority=priority, requests=requests, actions=actions)

    def own_routers(
        self, service: str, labels: Mapping[str, str], exposed: Sequence[str], notes: Notes
    ) -> Iterator[Router]:
        """Yield the routers of a service that is translated. ``exposed`` has the ports of its image."""
        for key in labels:
            if _UNKNOWN_LABEL.match(key):
                notes.refuse(key, f"only the HTTP routers of Traefik 2 and 3 are translated: {BY_HAND}")
            elif key.startswith(SERVICES) and not _SERVICE_KEYS.fullmatch(key.removeprefix(SERVICES).partition(".")[2]):
                notes.refuse(key, f"it cannot be translated: {BY_HAND}")
        routers = groups(labels, ROUTERS)
        if not routers and "traefik.enable" in labels:
            notes.refuse("traefik.enable", "Traefik's default rule is not translated: add a Host rule")
        for name, router in routers.items():
            try:
                found = self._translate(ROUTERS + name, router, notes)
                actions = {
                    port: _with_backend(each, service, labels, router, exposed)
                    if isinstance(each, RouterTarget)
                    else each
                    for port, each in found.actions.items()
                }
            except ValueError as error:
                notes.refuse(ROUTERS + name, f"{error}: correct the label, or {BY_HAND}")
            else:
                yield dataclasses.replace(found, name=notes.path + found.name, actions=actions)

    def _translate(self, key: str, router: Mapping[str, str], notes: Notes) -> Router:
        if unknown := [each for each in router if not _ROUTER_KEYS.fullmatch(each)]:
            raise ValueError(f"{unknown[0]} cannot be translated")
        names = self._entry_point_names(router)
        private = [each for each in names if not self._port(each)]
        if private == names:
            raise ValueError(
                f"the entry point {private[0]} may be private, because it is not port 80 or 443 of every address"
            )
        if private and "entrypoints" in router:
            notes.ignore(f"{key}.entrypoints", f"{private[0]} is not port 80 or 443 of every address")
        actions: dict[int, RouterTarget | Action] = {}
        has_acme = False
        for port, options in self._listeners(router):
            if "tls.options" in options:
                raise ValueError("the TLS options of its entry point cannot be translated")
            if not all(map(is_true, below(options, "encodedcharacters.").values())):
                raise ValueError("the encodedCharacters of its entry point cannot be translated")
            action = _apply_middlewares(self._middlewares(options, router), port, f"{key}.middlewares", notes)
            if actions.setdefault(port, action) != action:
                raise ValueError(f"its entry points for port {port} have different middlewares")
            has_acme |= port == HTTPS and "tls.certresolver" in (*router, *options)
        if not actions:
            raise ValueError("it must have tls on port 443, or no tls on port 80")
        rule = router.get("rule", "")
        requests = parse_rule(rule, allows_lists=self._allows_lists) if rule else [RequestSet()]
        is_forwarding = any(isinstance(each, RouterTarget) for each in actions.values())
        if any(each.is_approximate or (is_forwarding and not each.host) for each in requests):
            raise ValueError(f"the rule {rule!r} is not Host(NAME), with an optional Path or PathPrefix, on one line")
        priority = _priority(router.get("priority", ""), len(rule.encode()))
        return Router(name=key, priority=priority, requests=requests, actions=actions, has_acme=has_acme)

    def _entry_point_names(self, router: Mapping[str, str]) -> list[str]:
        defaults = [name for name, options in self._entry_points.items() if is_true(options.get("asdefault", ""))]
        named = items(router.get("entrypoints", "").lower())
        return named or [name for name in defaults or self._entry_points if name != "traefik"] or ["traefik"]

    def _port(self, entry_point: str) -> int:
        """Return the port of Ingress that replaces an entry point, or 0."""
        return {":80": HTTP, ":443": HTTPS}.get(self._entry_points.get(entry_point, {}).get("address", ""), 0)

    def _listeners(self, router: Mapping[str, str]) -> Iterator[tuple[int, dict[str, str]]]:
        """Yield the port and HTTP options of each entry point on which browsers can reach the router."""
        for name in self._entry_point_names(router):
            options = below(self._entry_points.get(name, {}), "http.")
            if self._port(name) == (HTTPS if _has_tls(router) or _has_tls(options) else HTTP):
                yield self._port(name), options

    def _middlewares(self, *users: Mapping[str, str]) -> Iterator[tuple[str, str, dict[str, str]]]:
        """Yield the name, kind and options of each middleware, in order."""
        pending = [name for each in users for name in items(each.get("middlewares", ""))]
        for _ in range(_MIDDLEWARES_MAX):
            if not pending:
                return
            name = pending.pop(0)
            kinds = groups(self._defined, f"{MIDDLEWARES}{name.lower().removesuffix('@docker')}.")
            if len(kinds) != 1:
                raise ValueError(f"the middleware {name} is not defined in labels or files that Traefik reads")
            ((kind, options),) = kinds.items()
            if kind == "chain":
                pending[:0] = items(options.get("middlewares", ""))
            else:
                yield name, kind, options
        raise ValueError("it has too many middlewares")


def _has_tls(options: Mapping[str, str]) -> bool:
    return options.get("tls", str(bool(below(options, "tls.")))).lower() == "true"


def _priority(text: str, default: int) -> int:
    if text != str(default) and not re.fullmatch("(?:0|-?[1-9][0-9]{0,17})?", text):
        raise ValueError(f"the priority {text!r} is not a number of at most 18 digits")
    return int(text or 0) or default


def _redirects(kind: str, options: Mapping[str, str]) -> bool:
    if kind == "headers":
        return any(is_true(options.get(each, "")) for each in ("sslredirect", "ssltemporaryredirect"))
    return kind == "redirectscheme" and options.get("scheme") == "https" and options.get("port", "") in ("", "443")


def _apply_middlewares(
    middlewares: Iterable[tuple[str, str, dict[str, str]]], port: int, key: str, notes: Notes
) -> RouterTarget | Action:
    """Their order changes at most the status of a rejected request, because no restriction depends on the path."""
    found = RouterTarget()
    for name, kind, options in middlewares:
        if port == HTTP and _redirects(kind, options):
            return Action.REDIRECT
        values = items(next(iter(options.values()), ""))
        if kind == "basicauth" and options.keys() - {"realm"} == {"users"} and not found.users:
            users = {each.partition(":")[0]: each for each in items(options["users"])}  # the last password counts
            if not users:
                raise ValueError(f"the middleware {name} has no users")
            found = dataclasses.replace(found, users=tuple(users.values()))
        elif kind in ("ipallowlist", "ipwhitelist") and options.keys() == {"sourcerange"} and values:
            for each in values:
                parse_network(each, strict=False)
            found = found.with_annotation("allowlist-source-range", ",".join(values))
        elif kind == "stripprefix" and options.keys() - {"forceslash"} == {"prefixes"} and not found.stripped_prefixes:
            found = dataclasses.replace(found, stripped_prefixes=tuple(items(options["prefixes"])))
        elif kind == "buffering" and options.get("maxrequestbodybytes", "").isdecimal():
            found = found.with_annotation("proxy-body-size", options["maxrequestbodybytes"])
        elif kind in ("compress", "retry", "buffering", "headers"):
            if option := next(filter(_RESTRICTING_HEADER_OPTION.match, options), None):
                raise ValueError(f"{option} of the middleware {name} cannot be translated")
            notes.ignore(key, f"{name} ({kind}) is not translated")
        elif not _redirects(kind, options):
            raise ValueError(f"the middleware {name} ({kind}) cannot be translated")
    return found


def _with_backend(
    found: RouterTarget, service: str, labels: Mapping[str, str], router: Mapping[str, str], exposed: Sequence[str]
) -> RouterTarget:
    services = groups(labels, SERVICES)
    name = router.get("service", "").lower().removesuffix("@docker")
    name = name or (next(iter(services)) if len(services) == 1 else "")
    if name not in services and (services or name):
        raise ValueError("its service is not defined in the labels of this container")
    options = services.get(name, {})
    ports = sorted(int(each.removesuffix("/tcp")) for each in exposed if re.fullmatch(r"\d+/tcp", each))
    port = options.get("loadbalancer.server.port") or str(ports[0] if ports else "")
    if not port.isdecimal() or not 0 < int(port) < 1 << 16:
        raise ValueError("the service has no label loadbalancer.server.port and exposes no port")
    if (scheme := options.get("loadbalancer.server.scheme", "http")) != "http":
        found = found.with_annotation("backend-protocol", "HTTPS" if scheme == "https" else "GRPC")
    if any(each.startswith("loadbalancer.sticky") for each in options):
        found = found.with_annotation("affinity", "cookie")
    return dataclasses.replace(found, service=service, port=int(port))
