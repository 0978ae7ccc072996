"""Define the routes that a proxy serves: listeners, hosts, matches, filters and backends.

A request finds its way in three steps. Of the listeners on its port, the one with the most specific host has it, and no
other. Of that listener's virtual hosts that cover it, the most specific one is tried first. Within a virtual host the
matches are tried in the order of ``order.py``. What nothing matches is answered with 404.

Texts are as users wrote them, neither checked nor quoted: ``proxy/quoting.py`` does both.
"""

from __future__ import annotations

from typing import Literal

import msgspec

Pairs = tuple[tuple[str, str], ...]


class _Part(msgspec.Struct, frozen=True, kw_only=True):
    pass


class HostPattern(_Part, frozen=True):
    """Names hosts in lower case: "" all, ``a.example.com`` one, ``*.example.com`` those below.

    ``one_label``: the star stands for exactly one label, as in an Ingress; else for one or more, as in Gateway API.
    """

    name: str = ""
    one_label: bool = False


class Certificate(_Part, frozen=True, kw_only=True):
    """Holds a chain and its key in PEM, from the Secret ``secret`` (namespace/name)."""

    secret: str
    chain: str
    key: str


class ValueMatch(_Part, frozen=True, kw_only=True):
    """Asks for a header or query parameter. ``regex``: ``value`` is an expression for the whole value."""

    name: str
    value: str
    regex: bool = False


class Match(_Part, frozen=True, kw_only=True):
    """Asks for all of its conditions. A ``Prefix`` ends at a slash, a ``Regex`` describes the whole path."""

    path: str = "/"
    path_type: Literal["Exact", "Prefix", "Regex"] = "Prefix"
    method: str = ""
    headers: tuple[ValueMatch, ...] = ()
    query: tuple[ValueMatch, ...] = ()


class HeaderChanges(_Part, frozen=True, kw_only=True):
    """Sets, adds and removes headers."""

    set: Pairs = ()
    add: Pairs = ()
    remove: tuple[str, ...] = ()


class PathChange(_Part, frozen=True, kw_only=True):
    """Replaces the ``Full`` path, or the ``Prefix`` that matched; with ``Regex``, $1 to $9 are the match's groups."""

    kind: Literal["Full", "Prefix", "Regex"]
    value: str


class Redirect(_Part, frozen=True, kw_only=True):
    """Answers with a redirect; what is not set is as in the request.

    Without ``port`` it names the well-known one of ``scheme``, and without both the listener's public port.
    """

    status: int = 302
    scheme: str = ""
    host: str = ""
    port: int | None = None
    path: PathChange | None = None


class Cors(_Part, frozen=True, kw_only=True):
    """Answers preflights and marks answers. An origin is ``*`` or like ``https://*.example.com``; ``*`` allows all."""

    origins: tuple[str, ...] = ()
    methods: tuple[str, ...] = ()
    headers: tuple[str, ...] = ()
    expose: tuple[str, ...] = ()
    credentials: bool = False
    max_age_seconds: int = 5


class BasicAuth(_Part, frozen=True, kw_only=True):
    """Asks for a password. ``users``: name and hash as crypt(3) knows it."""

    realm: str
    users: Pairs


class AccessRules(_Part, frozen=True, kw_only=True):
    """Says who may ask, and how much. ``allowed`` and ``denied`` are networks; no ``allowed``: all.

    ``requests_per_second`` counts for each client address on each node, together for rules of one ``counter``.
    """

    allowed: tuple[str, ...] = ()
    denied: tuple[str, ...] = ()
    basic_auth: BasicAuth | None = None
    body_bytes_max: int | None = None
    requests_per_second: int | None = None
    counter: str = ""


class SessionCookie(_Part, frozen=True, kw_only=True):
    """Keeps a client with one address of the backends by a cookie, which without an age ends with the browser."""

    cookie: str
    max_age_seconds: int | None = None
    path: str = "/"


class Timeouts(_Part, frozen=True, kw_only=True):
    """Bounds the wait for a connection, and a backend's silence (504). None: the proxy's own; 0: no bound.

    Nothing of an exchange is passed on after ``total_seconds``.
    """

    connect_seconds: float | None = None
    silence_seconds: float | None = None
    total_seconds: float = 0


class BackendTls(_Part, frozen=True, kw_only=True):
    """Speaks TLS to a backend.

    ``authorities``: PEM by which its certificate is verified; "": those of the system; None: it is not verified.
    """

    server_name: str = ""
    authorities: str | None = None
    client_certificate: Certificate | None = None


class RuleBackend(_Part, frozen=True, kw_only=True):
    """Takes ``weight`` shares of a rule's requests, at ``addresses`` (IP address and port) or at ``external``.

    ``external``: name and port outside the cluster, looked up by the proxy. With neither, its share is answered with
    ``status``. ``problem`` says why, for the route's owner. ``http2``: h2c, or h2 with ``tls``.
    """

    addresses: tuple[tuple[str, int], ...] = ()
    external: tuple[str, int] | None = None
    weight: int = 1
    http2: bool = False
    tls: BackendTls | None = None
    request_headers: HeaderChanges = HeaderChanges()
    response_headers: HeaderChanges = HeaderChanges()
    status: int = 503
    problem: str = ""


class Rule(_Part, frozen=True, kw_only=True):
    """Serves what any of its matches asks for: by ``redirect``, by its backends, or without any weight with 500.

    ``grpc``: the proxy's own failures are answered as gRPC's UNAVAILABLE. ``namespace``: whose it is.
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
    session: SessionCookie | None = None
    timeouts: Timeouts = Timeouts()
    grpc: bool = False
    namespace: str = ""


class VirtualHost(_Part, frozen=True, kw_only=True):
    """Holds the rules for a host, those of the oldest route first.

    ``default`` serves what no match asks for. ``since``: when the oldest route was created, in RFC 3339. On a listener
    for TLS only the backends of the first rule count.
    """

    host: HostPattern = HostPattern()
    rules: tuple[Rule, ...] = ()
    default: Rule | None = None
    since: str = ""


class ClientCertificates(_Part, frozen=True, kw_only=True):
    """Asks clients for a certificate of ``authorities`` (PEM). Not ``required``: one without a valid one passes too."""

    authorities: str
    required: bool = True


class Listener(_Part, frozen=True, kw_only=True):
    """Accepts connections for ``host`` on ``port``, which clients know as ``public_port`` if that is another.

    HTTPS and TLS may share a port. TLS without certificates is passed through, with them it ends here.
    ``misdirected``: a request that came by the server name of another listener is answered with 421.
    ``namespace``: whose it is.
    """

    port: int
    protocol: Literal["HTTP", "HTTPS", "TLS"] = "HTTP"
    host: HostPattern = HostPattern()
    virtual_hosts: tuple[VirtualHost, ...] = ()
    certificates: tuple[Certificate, ...] = ()
    client_certificates: ClientCertificates | None = None
    public_port: int | None = None
    misdirected: bool = False
    namespace: str = ""


class Routes(_Part, frozen=True, kw_only=True):
    """Holds all that one proxy serves.

    ``challenges``: token and answer of ACME, given on every port for HTTP before any rule. ``forbidden``: networks
    that no external name may lead to.
    """

    listeners: tuple[Listener, ...] = ()
    challenges: Pairs = ()
    forbidden: tuple[str, ...] = ()
