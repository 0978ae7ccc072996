"""Read the host names and paths that Ingresses and Gateway API objects ask for. The host "" stands for any host."""

from __future__ import annotations

import hashlib
import re
from collections.abc import Iterable, Iterator
from typing import Any, NamedTuple

import msgspec

from orchestr8.api.custom.object import CustomObject
from orchestr8.api.meta import Object
from orchestr8.api.network.ingress import Ingress

SHARE_HOSTS = "ingress.orchestr8.io/share-hosts"  # annotation: the namespaces that may use the object's hosts, or *
GATEWAY_GROUP = "gateway.networking.k8s.io"
LISTENER_KINDS = ("Gateway", "ListenerSet")
ROUTE_KINDS = ("HTTPRoute", "GRPCRoute", "TLSRoute")
_DIGEST_CHARS = 20
_OUTPOST_PATH = "/outpost.goauthentik.io"
_LOGIN_PATHS = (_OUTPOST_PATH, "/oauth2")
_NGINX = "nginx.ingress.kubernetes.io/"
_SERVICE_URL = re.compile(r"https?://[^./:@]+\.([^./:@]+)\.svc(?:\.cluster\.local)?(?::\d+)?(?:/|$)")
_URL_HOST = re.compile(r"https?://([^/:?]+)")
_HOST_WIDE_ANNOTATION = re.compile("regex|rewrite-target|app-root|passthrough|auth-tls|server-snippet|redirect-to")


class ClaimedPath(NamedTuple):
    """The unit of sharing. ``type`` is an Ingress's path type, a route's kind, or one of the constants below."""

    host: str
    type: str
    path: str = ""

    def digest(self, party: str) -> str:
        return hashlib.sha256(msgspec.json.encode((*self, party))).hexdigest()[:_DIGEST_CHARS]

    @property
    def is_login(self) -> bool:
        return any(f"{self.path}/".startswith(f"{each}/") for each in _LOGIN_PATHS)


WHOLE_HOST = "Host"  # a host that an Ingress names without paths
LISTENER = "Listener"
DEFAULT_BACKEND = "DefaultBackend"


class Claim(msgspec.Struct, frozen=True, kw_only=True, eq=False):
    """One object's use of one host. It compares by identity."""

    obj: Object
    namespace: str
    host: str
    paths: tuple[ClaimedPath, ...]
    can_acquire: bool = True  # otherwise it only keeps a host that its namespace already owns
    is_served: bool = True  # false if the feature is disabled, or the object is invalid or not attached
    has_tls: bool = False
    gateway: str = ""  # namespace/name of the Gateway that would serve it
    # The namespace and hostname of each listener whose allowedRoutes or allowedListeners admits the object.
    admitted_by: tuple[tuple[str, str], ...] = ()

    @property
    def subject(self) -> str:
        return f"{self.obj.kind} {self.namespace}/{self.obj.metadata.name}"

    @property
    def is_ingress(self) -> bool:
        return isinstance(self.obj, Ingress)

    @property
    def is_default_backend(self) -> bool:
        return self.paths[0].type == DEFAULT_BACKEND

    @property
    def is_auxiliary(self) -> bool:
        """Return whether the claim only assists an application that another object serves.

        Other sub-paths do not count. /api or /oauth2 can be all that a host serves, and that host needs protection.
        """
        return self.is_default_backend or all(each.path.rstrip("/") == _OUTPOST_PATH for each in self.paths)

    @property
    def serves_root(self) -> bool:
        return not self.is_ingress or any(each.type != WHOLE_HOST and not each.path.strip("/*") for each in self.paths)

    @property
    def has_host_wide_settings(self) -> bool:
        return any(map(_HOST_WIDE_ANNOTATION.search, self.obj.metadata.annotations))

    @property
    def shared_with(self) -> list[str] | None:
        text = self.obj.metadata.annotations.get(SHARE_HOSTS)
        return None if text is None else text.replace(",", " ").split()

    @property
    def auth_namespace(self) -> str:
        """Return the namespace of the Service in the auth-url, which receives the cookies of every request."""
        found = _SERVICE_URL.match(self.obj.metadata.annotations.get(f"{_NGINX}auth-url", "").strip())
        return found[1] if found and self.is_ingress else ""

    @property
    def login_hosts(self) -> set[str]:
        """Return the hosts on which the object's forward authentication depends."""
        urls = (self.obj.metadata.annotations.get(_NGINX + each, "").strip() for each in ("auth-url", "auth-signin"))
        return {found[1].lower() for each in urls if (found := _URL_HOST.match(each))}


def wider_hosts(host: str) -> list[str]:
    """Return the wildcards that can cover ``host``, most specific first."""
    labels = host.split(".")
    return [".".join(("*", *labels[start:])) for start in range(2 if labels[0] == "*" else 1, len(labels))]


def names_hosts(obj: Any) -> bool:
    is_gateway_api = isinstance(obj, CustomObject) and obj.api_version.startswith(f"{GATEWAY_GROUP}/")
    return isinstance(obj, Ingress) or (is_gateway_api and obj.kind in (*LISTENER_KINDS, *ROUTE_KINDS))


def claims_of(obj: Any, aliases: Iterable[str] = ()) -> list[Claim]:
    """Return the claims of an object for which ``names_hosts`` holds. ``aliases`` are hosts that it only redirects.

    The claims of a Gateway API object are not served, because that depends on other objects.
    """
    namespace = obj.metadata.namespace
    if not isinstance(obj, Ingress):
        return [
            Claim(obj=obj, namespace=namespace, host=host, paths=paths, can_acquire=False, is_served=False)
            for host, paths in _gateway_api_paths(obj)
        ]
    with_tls = dict.fromkeys(host.lower() for tls in obj.spec.tls for host in tls.hosts)
    by_host: dict[str, list[ClaimedPath]] = {}
    for rule in obj.spec.rules:
        host, paths = (rule.host or "").lower(), rule.http.paths if rule.http is not None else ()
        by_host.setdefault(host, []).extend(ClaimedPath(host, each.path_type or "", each.path or "") for each in paths)
    named = [(host, by_host.get(host) or [ClaimedPath(host, WHOLE_HOST)]) for host in by_host | with_tls]
    named += [
        (host, [ClaimedPath(host, WHOLE_HOST)]) for host in aliases if host not in by_host and host not in with_tls
    ]
    named += [("", [ClaimedPath("", DEFAULT_BACKEND)])] if obj.spec.default_backend is not None else []
    return [
        Claim(obj=obj, namespace=namespace, host=host, paths=tuple(paths), has_tls=host in with_tls)
        for host, paths in named
    ]


class _Listener(msgspec.Struct):
    hostname: str = ""


class _RouteRule(msgspec.Struct):
    matches: tuple[Any, ...] = ()


class _Spec(msgspec.Struct):
    listeners: tuple[_Listener, ...] = ()
    hostnames: tuple[str, ...] = ()
    rules: tuple[_RouteRule, ...] = ()


def _gateway_api_paths(obj: CustomObject) -> Iterator[tuple[str, tuple[ClaimedPath, ...]]]:
    try:
        spec = msgspec.convert(obj.spec, _Spec)
    except msgspec.ValidationError:  # admission reads the object before it is validated
        return
    if obj.kind in LISTENER_KINDS:
        hosts = dict.fromkeys(each.hostname for each in spec.listeners)
        yield from ((host, (ClaimedPath(host, LISTENER),)) for host in hosts)
        return
    # A route is served for a host entirely or not at all, so all of its matches count as one path.
    matches = msgspec.json.encode([rule.matches for rule in spec.rules], order="sorted")
    path = hashlib.sha256(matches).hexdigest()
    yield from ((host, (ClaimedPath(host, obj.kind, path),)) for host in dict.fromkeys(spec.hostnames or ("",)))
