"""Typed views of Gateway API objects, parsed from custom objects once per change of their kind.

Only supported fields are declared. The CRDs' defaults are repeated here, because older CRDs may lack some.
"""

from __future__ import annotations

import contextlib
from functools import partial
from typing import Any, Generic, TypeVar

import msgspec

from orchestr8.api.custom.object import CustomObject
from orchestr8.api.meta import LabelSelector
from orchestr8.master.ingress.gateway import GROUP
from orchestr8.store.view import View


class _Part(msgspec.Struct, frozen=True, kw_only=True, rename="camel"):
    pass


class TargetRef(_Part, frozen=True, kw_only=True):
    """A reference to an object. ``namespace`` defaults to that of the referring object."""

    name: str
    group: str = ""
    kind: str = "Secret"
    namespace: str = ""
    section_name: str = ""
    port: int | None = None


class ParentRef(TargetRef, frozen=True, kw_only=True):
    group: str = GROUP
    kind: str = "Gateway"


class GatewayClassSpec(_Part, frozen=True, kw_only=True):
    controller_name: str
    parameters_ref: TargetRef | None = None


class Namespaces(_Part, frozen=True, kw_only=True):
    from_: str = msgspec.field(name="from", default="")
    selector: LabelSelector | None = None


class RouteKind(_Part, frozen=True, kw_only=True):
    kind: str
    group: str = GROUP


class Allowed(_Part, frozen=True, kw_only=True):
    """The routes that a listener allows, or the ListenerSets that a Gateway allows."""

    namespaces: Namespaces = Namespaces()
    kinds: tuple[RouteKind, ...] = ()


class ListenerTls(_Part, frozen=True, kw_only=True):
    """TLS settings. ``frontend_validation`` comes from older experimental CRDs and is parsed only to reject it."""

    mode: str = "Terminate"
    frontend_validation: Any = None
    certificate_refs: tuple[TargetRef, ...] = ()


class ListenerSpec(_Part, frozen=True, kw_only=True):
    name: str
    port: int
    protocol: str
    hostname: str = ""
    tls: ListenerTls = ListenerTls()
    allowed_routes: Allowed = Allowed()

    @property
    def is_udp(self) -> bool:
        return self.protocol == "UDP"

    @property
    def socket(self) -> tuple[int, bool]:
        """Return a key that is equal for listeners that compete for a port. UDP and TCP ports are independent."""
        return self.port, self.is_udp

    @property
    def ends_tls(self) -> bool:
        return self.protocol in ("HTTPS", "TLS") and self.tls.mode == "Terminate"


class ClientValidation(_Part, frozen=True, kw_only=True):
    ca_certificate_refs: tuple[TargetRef, ...] = ()
    mode: str = "AllowValidOnly"


class ClientTls(_Part, frozen=True, kw_only=True):
    validation: ClientValidation | None = None


class PortTls(_Part, frozen=True, kw_only=True):
    port: int
    tls: ClientTls = ClientTls()


class FrontendTls(_Part, frozen=True, kw_only=True):
    default: ClientTls = ClientTls()
    per_port: tuple[PortTls, ...] = ()

    @property
    def validations(self) -> list[ClientValidation]:
        return [tls.validation for tls in (self.default, *(each.tls for each in self.per_port)) if tls.validation]

    def validation_on(self, port: int) -> ClientValidation | None:
        return next((each.tls for each in self.per_port if each.port == port), self.default).validation


class GatewayBackendTls(_Part, frozen=True, kw_only=True):
    client_certificate_ref: TargetRef | None = None


class GatewayTls(_Part, frozen=True, kw_only=True):
    frontend: FrontendTls = FrontendTls()
    backend: GatewayBackendTls = GatewayBackendTls()


class GatewayAddress(_Part, frozen=True, kw_only=True):
    type: str = "IPAddress"
    value: str = ""


class Infrastructure(_Part, frozen=True, kw_only=True):
    labels: dict[str, str] = {}
    annotations: dict[str, str] = {}
    parameters_ref: TargetRef | None = None


class GatewaySpec(_Part, frozen=True, kw_only=True):
    gateway_class_name: str
    listeners: tuple[ListenerSpec, ...] = ()
    addresses: tuple[GatewayAddress, ...] = ()
    allowed_listeners: Allowed = Allowed()
    infrastructure: Infrastructure = msgspec.field(default_factory=Infrastructure)
    tls: GatewayTls = GatewayTls()


class ListenerSetSpec(_Part, frozen=True, kw_only=True):
    parent_ref: ParentRef
    listeners: tuple[ListenerSpec, ...] = ()


class NamedValue(_Part, frozen=True, kw_only=True):
    """A header or query parameter. ``type`` is the match type."""

    name: str
    value: str
    type: str = "Exact"


class PathMatch(_Part, frozen=True, kw_only=True):
    type: str = "PathPrefix"
    value: str = "/"


class GrpcMethod(_Part, frozen=True, kw_only=True):
    type: str = "Exact"
    service: str = ""
    method: str = ""


class RouteMatch(_Part, frozen=True, kw_only=True):
    path: PathMatch = PathMatch()
    method: str | GrpcMethod = ""
    headers: tuple[NamedValue, ...] = ()
    query_params: tuple[NamedValue, ...] = ()


class HeaderModifier(_Part, frozen=True, kw_only=True):
    set: tuple[NamedValue, ...] = ()
    add: tuple[NamedValue, ...] = ()
    remove: tuple[str, ...] = ()


class PathModifier(_Part, frozen=True, kw_only=True):
    type: str
    replace_full_path: str = ""
    replace_prefix_match: str = ""


class UrlChange(_Part, frozen=True, kw_only=True):
    """A redirect or a rewrite. A rewrite uses only ``hostname`` and ``path``."""

    scheme: str = ""
    hostname: str = ""
    port: int | None = None
    path: PathModifier | None = None
    status_code: int = 302


class CorsFilter(_Part, frozen=True, kw_only=True):
    allow_origins: tuple[str, ...] = ()
    allow_methods: tuple[str, ...] = ()
    allow_headers: tuple[str, ...] = ()
    expose_headers: tuple[str, ...] = ()
    allow_credentials: bool = False
    max_age: int = 5


class Filter(_Part, frozen=True, kw_only=True):
    type: str
    request_header_modifier: HeaderModifier = HeaderModifier()
    response_header_modifier: HeaderModifier = HeaderModifier()
    request_redirect: UrlChange | None = None
    url_rewrite: UrlChange = UrlChange()
    cors: CorsFilter | None = None
    extension_ref: TargetRef | None = None


class BackendRef(TargetRef, frozen=True, kw_only=True):
    kind: str = "Service"
    weight: int = 1
    filters: tuple[Filter, ...] = ()


class RouteTimeouts(_Part, frozen=True, kw_only=True):
    request: str = ""
    backend_request: str = ""


class RouteRule(_Part, frozen=True, kw_only=True):
    """A rule of any route kind. The last two fields are experimental and are parsed only to reject them."""

    matches: tuple[RouteMatch, ...] = ()
    filters: tuple[Filter, ...] = ()
    backend_refs: tuple[BackendRef, ...] = ()
    timeouts: RouteTimeouts = RouteTimeouts()
    retry: Any = None
    session_persistence: Any = None


class RouteSpec(_Part, frozen=True, kw_only=True):
    parent_refs: tuple[ParentRef, ...] = ()
    hostnames: tuple[str, ...] = ()
    rules: tuple[RouteRule, ...] = ()


class GrantSide(_Part, frozen=True, kw_only=True):
    group: str
    kind: str
    namespace: str = ""
    name: str = ""


class ReferenceGrantSpec(_Part, frozen=True, kw_only=True):
    from_: tuple[GrantSide, ...] = msgspec.field(name="from")
    to: tuple[GrantSide, ...]


class AlternativeName(_Part, frozen=True, kw_only=True):
    hostname: str = ""


class BackendValidation(_Part, frozen=True, kw_only=True):
    hostname: str
    ca_certificate_refs: tuple[TargetRef, ...] = ()
    well_known: str = msgspec.field(name="wellKnownCACertificates", default="")
    subject_alt_names: tuple[AlternativeName, ...] = ()


class BackendTlsPolicySpec(_Part, frozen=True, kw_only=True):
    target_refs: tuple[TargetRef, ...]
    validation: BackendValidation


Spec = TypeVar("Spec")


class Parsed(msgspec.Struct, Generic[Spec], frozen=True, eq=False):
    """A stored object with its parsed spec. It compares by identity, so it can be a dict key."""

    obj: CustomObject
    spec: Spec

    @property
    def kind(self) -> str:
        return self.obj.kind

    @property
    def namespace(self) -> str:
        return self.obj.metadata.namespace

    @property
    def name(self) -> str:
        return self.obj.metadata.name

    @property
    def age(self) -> tuple[float, str]:
        """Return the sort key for conflicts: the older object wins, and ties are broken alphabetically."""
        return self.obj.metadata.created_seconds, f"{self.namespace}/{self.name}"

    def __str__(self) -> str:
        return f"{self.kind} {self.namespace}/{self.name}"


class KindReader(Generic[Spec]):
    """Callable that returns the objects of one kind, oldest first. ``stored_as`` is the kind's name in the store."""

    def __init__(self, kind: str, spec: type[Spec]) -> None:
        self.stored_as = f"{kind}.{GROUP}"
        self._read = partial(_read, self.stored_as, spec)

    def __call__(self, view: View) -> list[Parsed[Spec]]:
        return view.derived(frozenset({self.stored_as}), self._read)


def _read(kind: str, spec: type[Spec], view: View) -> list[Parsed[Spec]]:
    resources = []
    for stored in view.stored_list(kind):
        # Only a non-standard CRD admits an invalid object. Skip it so that it does not break the others.
        with contextlib.suppress(msgspec.ValidationError):
            if isinstance(stored.obj, CustomObject):
                resources.append(Parsed(stored.obj, msgspec.convert(stored.obj.spec, spec)))
    return sorted(resources, key=lambda each: each.age)


classes = KindReader("GatewayClass", GatewayClassSpec)
gateways = KindReader("Gateway", GatewaySpec)
listener_sets = KindReader("ListenerSet", ListenerSetSpec)
grants = KindReader("ReferenceGrant", ReferenceGrantSpec)
policies = KindReader("BackendTLSPolicy", BackendTlsPolicySpec)
_ROUTES = tuple(KindReader(kind, RouteSpec) for kind in ("HTTPRoute", "GRPCRoute", "TLSRoute", "TCPRoute", "UDPRoute"))
_READERS: tuple[KindReader[Any], ...] = (classes, gateways, listener_sets, grants, policies, *_ROUTES)
KINDS = frozenset(each.stored_as for each in _READERS)


def routes(view: View) -> list[Parsed[RouteSpec]]:
    """Return the routes of all kinds, the oldest first."""
    return sorted((route for reader in _ROUTES for route in reader(view)), key=lambda each: each.age)
