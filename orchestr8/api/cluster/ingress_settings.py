"""The ``ingress`` section of ClusterSettings: whether, where and how Ingresses are served."""

from __future__ import annotations

import datetime as dt
import enum
from typing import Annotated
from urllib.parse import urlsplit

from orchestr8.api.cluster.dns01_settings import Dns01Solver, check_solvers
from orchestr8.api.fields import ApiStruct, Int32, about
from orchestr8.api.validation import syntax
from orchestr8.api.validation.field_errors import FieldErrors

HTTP_PORT = 80
HTTPS_PORT = 443
READY_PATH = "/.well-known/orchestr8-ready"  # for load balancers; fails on a node that is about to stop
HAPROXY_IMAGE = "localhost/orchestr8-haproxy:1"  # built by each node from its distribution's package
HAPROXY_FEATURE = "HAProxy"  # declared in the status of a node that has the package
DRILL_PROXY_GROUP = 64_989  # the group ID by which the firewall of a drill recognizes the proxy
TEMPLATE_ANNOTATION = "orchestr8.io/ingress-template"  # on a proxy pod: the hash of its template's inputs
LETS_ENCRYPT = "https://acme-v02.api.letsencrypt.org/directory"
ROTATION_ANNOTATION = "orchestr8.io/rotation"  # on a proxy pod, if there are trusted proxies
BALANCER_DELAY = dt.timedelta(seconds=35)  # for a reload and three checks at intervals of 10 s
BALANCER_CLOSING = dt.timedelta(seconds=15)  # for open requests


class BalancerPhase(enum.StrEnum):
    """A proxy's place in the rotation of an external load balancer."""

    DOWN = "Down"
    STARTING = "Starting"
    JOINING = "Joining"
    IN = "In"
    LEAVING = "Leaving"
    CLOSING = "Closing"
    OUT = "Out"


class ExternalAccountBinding(ApiStruct, frozen=True, kw_only=True):
    """ExternalAccountBinding identifies your account at a certificate authority that requires one, such as ZeroSSL."""

    key_id: Annotated[str | None, about("Key ID issued by the certificate authority.")] = None
    secret_name: Annotated[
        str | None,
        about("Secret in kube-system whose `secret` entry is the base64url key issued by the certificate authority."),
    ] = None


class AcmeSettings(ApiStruct, frozen=True, kw_only=True):
    """AcmeSettings configures the ACME (RFC 8555) CA that issues certificates after an HTTP or DNS challenge."""

    directory: Annotated[
        str | None,
        about("ACME directory URL, such as https://acme-v02.api.letsencrypt.org/directory. If unset, ACME is off."),
    ] = None
    email: Annotated[str | None, about("Contact address for the certificate authority.")] = None
    ca_bundle: Annotated[
        str | None, about("PEM CA bundle used to verify the ACME server. Defaults to the system's.")
    ] = None
    external_account_binding: Annotated[
        ExternalAccountBinding | None, about("Your account, if the certificate authority requires one.")
    ] = None
    dns01: Annotated[
        tuple[Dns01Solver, ...], about("Domains that are validated through DNS. Other names need port 80.")
    ] = ()


class IngressSettings(ApiStruct, frozen=True, kw_only=True):
    """IngressSettings describes how Ingresses are served. Each selected node runs a proxy on its own addresses."""

    enabled: Annotated[bool | None, about("Whether Ingresses are served. Defaults to false.")] = None
    node_selector: Annotated[dict[str, str], about("Labels of the nodes that run a proxy. Defaults to all nodes.")] = {}
    http_port: Annotated[Int32 | None, about("HTTP port on each of these nodes. Defaults to 80.")] = None
    https_port: Annotated[Int32 | None, about("HTTPS port on each of these nodes. Defaults to 443.")] = None
    external_names: Annotated[
        tuple[str, ...],
        about(
            "External host names that Ingresses may reach through ExternalName Services, such as api.example.com or "
            "*.example.com. Defaults to none."
        ),
    ] = ()
    acme: Annotated[AcmeSettings, about("Automatic certificates from an ACME certificate authority.")] = AcmeSettings()
    trusted_proxies: Annotated[
        tuple[str, ...],
        about(
            "CIDRs of the load balancers and tunnels in front of the proxy. Their X-Forwarded-* headers determine the "
            "client's address and scheme. Defaults to none."
        ),
    ] = ()
    proxy_protocol: Annotated[
        bool | None,
        about("Whether connections from trustedProxies must begin with a PROXY protocol header. Defaults to false."),
    ] = None


def check_ingress_settings(errors: FieldErrors, settings: IngressSettings, path: str) -> None:
    for field, port in (("httpPort", settings.http_port), ("httpsPort", settings.https_port)):
        if port is not None and not 0 < port < 65536:
            errors.invalid(f"{path}.{field}", port, "must be between 1 and 65535, inclusive")
    if (port := settings.http_port or HTTP_PORT) == (settings.https_port or HTTPS_PORT):  # a default is not stored
        field, other = ("httpsPort", "HTTP") if settings.https_port else ("httpPort", "HTTPS")
        errors.invalid(f"{path}.{field}", port, f"must differ from the {other} port")
    for index, name in enumerate(settings.external_names):
        check_host(errors, name, f"{path}.externalNames[{index}]")
    for index, network in enumerate(settings.trusted_proxies):
        if problem := syntax.network(network):
            errors.invalid(f"{path}.trustedProxies[{index}]", network, problem)
    if settings.proxy_protocol and not settings.trusted_proxies:
        errors.required(f"{path}.trustedProxies", "the CIDRs of the load balancers that send the PROXY protocol")
    acme = settings.acme
    if acme.directory:
        url = urlsplit(acme.directory)
        if url.scheme != "https" or not url.hostname:
            errors.invalid(f"{path}.acme.directory", acme.directory, "must be a URL that starts with https://")
    if acme.ca_bundle and "-----BEGIN CERTIFICATE-----" not in acme.ca_bundle:
        errors.invalid(f"{path}.acme.caBundle", "...", "must contain certificates in PEM format")
    if acme.email and "@" not in acme.email:
        errors.invalid(f"{path}.acme.email", acme.email, "must be an email address such as admin@example.com")
    check_solvers(errors, acme.dns01, f"{path}.acme.dns01")
    if (binding := acme.external_account_binding) is not None:
        binding_path = f"{path}.acme.externalAccountBinding"
        if not binding.key_id:
            errors.required(f"{binding_path}.keyId", "the key ID issued by the certificate authority")
        if not binding.secret_name:
            errors.required(f"{binding_path}.secretName", "the Secret in kube-system that holds the key")


def check_host(errors: FieldErrors, host: str, path: str) -> None:
    if not syntax.address(host):
        errors.invalid(path, host, "must be a DNS name, not an IP address")
    elif "*" in host:
        rest = host.removeprefix("*.")
        if rest == host or "*" in rest or "." not in rest or syntax.subdomain(rest):
            errors.invalid(path, host, "a wildcard must be the first label of a name, such as *.example.com")
    elif problem := syntax.subdomain(host):
        errors.invalid(path, host, problem)
