"""The routes that a proxy serves: listeners, hosts, matches, filters and backends.

A request is routed in three steps. First, the listener on its port with the most specific host is selected; no other
listener is considered. Second, that listener's matching virtual hosts are tried, most specific first. Third, within a
virtual host the matches are tried in the order defined in ``order.py``. Unmatched requests get a 404 response.

Strings are raw user input. ``proxy/quoting.py`` validates and quotes them.
"""

from __future__ import annotations

from typing import Literal

import msgspec

CACHED = 16_384  # size of the caches for each rule or host; a change leaves most of them untouched
Pairs = tuple[tuple[str, str], ...]
ListenerProtocol = Literal["HTTP", "HTTPS", "TLS", "TCP"]
# Listeners whose protocols have the same transport can share a port.
TRANSPORTS = {"HTTP": "HTTP", "HTTPS": "TLS", "TLS": "TLS", "TCP": "TCP"}


class _Part(msgspec.Struct, frozen=True, kw_only=True, cache_hash=True):
    pass


class HostPattern(_Part, frozen=True):
    """A lowercase host pattern: "" for any host, ``a.example.com`` for one, or ``*.example.com`` for subdomains.

    With ``one_label`` the wildcard matches exactly one label, as in Ingress. Otherwise it matches one or more, as in
    Gateway API.
    """

    name: str = ""
    one_label: bool = False


class Certificate(_Part, frozen=True, kw_only=True):
    """A PEM certificate chain and its key, from the Secret ``secret`` (namespace/name)."""

    secret: str
    chain: str
    key: str


class ValueMatch(_Part, frozen=True, kw_only=True):
    """A header or query parameter match. With ``regex``, ``value`` is a pattern for the whole value."""

    name: str
    value: str
    regex: bool = False


class Match(_Part, frozen=True, kw_only=True):
    """Conditions that must all hold.

    A ``Prefix`` matches whole segments, a ``StringPrefix`` can end inside a segment, and a ``Regex`` matches the whole
    path.
    """

    path: str = "/"
    path_type: Literal["Exact", "Prefix", "StringPrefix", "Regex"] = "Prefix"
    method: str = ""
    headers: tuple[ValueMatch, ...] = ()
    query: tuple[ValueMatch, ...] = ()


class HeaderChanges(_Part, frozen=True, kw_only=True):
    """Headers to set, add and remove."""

    set: Pairs = ()
    add: Pairs = ()
    remove: tuple[str, ...] = ()


class PathChange(_Part, frozen=True, kw_only=True):
    """A replacement for the ``Full`` path or the matched ``Prefix``. With ``Regex``, $1 to $9 are capture groups.

    ``Strip`` removes ``value`` from the start of the path.
    """

    kind: Literal["Full", "Prefix", "Regex", "Strip"]
    value: str


class Redirect(_Part, frozen=True, kw_only=True):
    """A redirect response. Unset fields are taken from the request.

    ``port`` defaults to the well-known port of ``scheme`` or, without a scheme, to the listener's public port.
    ``location`` replaces the whole URL, and may contain nginx variables such as $request_uri.
    """

    status: int = 302
    scheme: str = ""
    host: str = ""
    port: int | None = None
    path: PathChange | None = None
    location: str = ""


class Cors(_Part, frozen=True, kw_only=True):
    """CORS settings. An origin is ``*`` or a pattern such as ``https://*.example.com``. ``*`` allows any value."""

    origins: tuple[str, ...] = ()
    methods: tuple[str, ...] = ()
    headers: tuple[str, ...] = ()
    expose: tuple[str, ...] = ()
    credentials: bool = False
    max_age_seconds: int = 5


class BasicAuth(_Part, frozen=True, kw_only=True):
    """HTTP basic authentication. ``users`` holds pairs of name and htpasswd hash."""

    realm: str
    users: Pairs


class AuthUrl(_Part, frozen=True, kw_only=True):
    """The URL of an auth service. ``host`` may be $host. ``target`` is the path and query, with nginx variables."""

    tls: bool
    host: str
    port: int | None
    target: str

    @property
    def authority(self) -> str:
        return f"{self.host}:{self.port}" if self.port else self.host


class ForwardAuth(_Part, frozen=True, kw_only=True):
    """Authentication by a subrequest, which goes to the rule's ``auth_backend``.

    ``request_headers`` are set on the subrequest, and ``response_headers`` are copied from its response to the original
    request. Their names are lowercase. A 401 response redirects the client to ``signin``. Failures are logged under the
    name ``ingress``.
    """

    url: AuthUrl
    method: str
    signin: str
    request_headers: Pairs
    response_headers: tuple[str, ...]
    timeout_seconds: int
    ingress: str


class AccessRules(_Part, frozen=True, kw_only=True):
    """Access control and limits. ``allowed`` and ``denied`` are CIDRs; an empty ``allowed`` allows all clients.

    ``requests_per_second`` applies per client address and node, and is shared by rules with the same ``counter``.
    """

    allowed: tuple[str, ...] = ()
    denied: tuple[str, ...] = ()
    basic_auth: BasicAuth | None = None
    forward_auth: ForwardAuth | None = None
    body_bytes_max: int | None = None
    requests_per_second: int | None = None
    counter: str = ""

    @property
    def is_restricted(self) -> bool:
        return bool(self.allowed or self.denied or self.basic_auth or self.forward_auth)


class SessionCookie(_Part, frozen=True, kw_only=True):
    """Cookie-based session affinity to one backend address. Without a max age it is a session cookie."""

    cookie: str
    max_age_seconds: int | None = None
    path: str = "/"
    domain: str = ""
    same_site: str = ""
    secure: bool = False


class Timeouts(_Part, frozen=True, kw_only=True):
    """Timeouts for connecting and for backend inactivity (504). None is the proxy's default, and 0 is no timeout.

    No more of a request or response is forwarded after ``total_seconds``.
    """

    connect_seconds: float | None = None
    silence_seconds: float | None = None
    total_seconds: float = 0


class BackendTls(_Part, frozen=True, kw_only=True):
    """TLS settings for connections to a backend.

    ``authorities`` is the PEM CA bundle that verifies its certificate, "" for the system CAs, or None to skip
    verification.
    """

    server_name: str = ""
    authorities: str | None = None
    client_certificate: Certificate | None = None


class RuleBackend(_Part, frozen=True, kw_only=True):
    """A backend that receives ``weight`` shares of a rule's requests.

    ``addresses`` holds IP addresses and ports. ``external`` is a name and port outside the cluster, which the proxy
    resolves. With neither, the proxy responds with ``status``, and ``problem`` explains why to the route's owner.
    ``http2`` selects h2c, or h2 with ``tls``. ``service`` is the Service's namespace/name, if there is one.
    """

    addresses: tuple[tuple[str, int], ...] = ()
    external: tuple[str, int] | None = None
    weight: int = 1
    http2: bool = False
    tls: BackendTls | None = None
    request_headers: HeaderChanges = HeaderChanges()
    response_headers: HeaderChanges = HeaderChanges()
    cluster_address: tuple[str, int] | None = None  # the Service's, by which its requests are held
    status: int = 503
    problem: str = ""
    service: str = ""


class Canary(_Part, frozen=True, kw_only=True):
    """An alternative backend for some of a rule's requests.

    The header matches ``always`` and ``never`` decide first. Then the ``cookie`` decides, if its value is "always" or
    "never". Of the remaining requests, ``weight`` out of ``weight_total`` go to the canary.
    """

    backend: RuleBackend = RuleBackend()
    always: ValueMatch | None = None
    never: ValueMatch | None = None
    cookie: str = ""
    weight: int = 0
    weight_total: int = 100


class Rule(_Part, frozen=True, kw_only=True):
    """A rule that handles requests selected by any of its matches, with a ``redirect`` or its backends.

    If no backend has any weight, the response is 500. If ``grpc`` is set, the proxy reports its own failures as gRPC
    UNAVAILABLE. ``namespace`` is the owning namespace. If ``https_port`` is set, a client that does not use HTTPS is
    redirected to it. Requests with the same value of ``hash_by``, a text with nginx variables, go to the same address.
    ``untrusted_headers`` carry an identity on other paths, and are removed from requests. ``host`` is the name of its
    virtual host, under which its requests are counted; ``order.py`` sets it.

    A request gets 400 if it matches ``literal_path`` only after decoding or normalization. An ``http_only`` rule
    responds with 404 on an Ingress's HTTPS listener.
    """

    matches: tuple[Match, ...] = (Match(),)
    backends: tuple[RuleBackend, ...] = ()
    request_headers: HeaderChanges = HeaderChanges()
    response_headers: HeaderChanges = HeaderChanges()
    redirect: Redirect | None = None
    rewrite_host: str = ""
    rewrite_path: PathChange | None = None
    cors: Cors | None = None
    access: AccessRules = AccessRules()
    auth_backend: RuleBackend | None = None
    untrusted_headers: tuple[str, ...] = ()
    session: SessionCookie | None = None
    reuses_connections: bool = True
    hash_by: str = ""
    canary: Canary | None = None
    https_port: int | None = None
    http_only: bool = False
    literal_path: Match | None = None
    timeouts: Timeouts = Timeouts()
    grpc: bool = False
    namespace: str = ""
    host: str = ""


class VirtualHost(_Part, frozen=True, kw_only=True):
    """The rules for a host, with those of the oldest route first.

    ``default`` handles unmatched requests. ``since`` is the creation time of the oldest route, in RFC 3339. A TLS or
    TCP listener uses only the backends of the first rule.
    """

    host: HostPattern = HostPattern()
    rules: tuple[Rule, ...] = ()
    default: Rule | None = None
    since: str = ""


class ClientCertificates(_Part, frozen=True, kw_only=True):
    """Client certificate validation against ``authorities`` (PEM). If not ``required``, any client is accepted."""

    authorities: str
    required: bool = True


class Listener(_Part, frozen=True, kw_only=True):
    """A listener for ``host`` on ``port``. ``public_port`` is the port that clients use, if it differs.

    HTTPS and TLS listeners can share a port. A TLS listener terminates TLS if it has certificates, and passes it
    through otherwise. If ``misdirected`` is set, the proxy responds with 421 to requests whose SNI selected another
    listener. ``namespace`` is the owning namespace.
    """

    port: int
    protocol: ListenerProtocol = "HTTP"
    host: HostPattern = HostPattern()
    virtual_hosts: tuple[VirtualHost, ...] = ()
    certificates: tuple[Certificate, ...] = ()
    client_certificates: ClientCertificates | None = None
    public_port: int | None = None
    misdirected: bool = False
    namespace: str = ""


class TrustedProxies(_Part, frozen=True, kw_only=True):
    """The CIDRs of proxies that may report a client's address. With ``proxy_protocol`` they send a PROXY header."""

    networks: tuple[str, ...] = ()
    proxy_protocol: bool = False


class Routes(_Part, frozen=True, kw_only=True):
    """Everything that one proxy serves.

    ``challenges`` holds ACME tokens and their responses, served on every HTTP port before any rule. ``forbidden`` lists
    CIDRs that external names must not resolve to. The health check for load balancers fails at the node addresses in
    ``stopping``, and does not exist if that is None. A new ``generation`` makes the proxy reload. The proxy reports
    the requests of a namespace with its entry in ``namespace_uids``. It does not log a request that presents
    ``check_token``.
    """

    listeners: tuple[Listener, ...] = ()
    challenges: Pairs = ()
    forbidden: tuple[str, ...] = ()
    trusted: TrustedProxies = TrustedProxies()
    stopping: tuple[str, ...] | None = None
    generation: int = 0
    namespace_uids: Pairs = ()
    check_token: str = ""
