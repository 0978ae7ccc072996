"""Define the section ``dns`` of ClusterSettings: which servers resolve names that are not the cluster's own."""

from __future__ import annotations

from typing import Annotated

from orchestr8.addresses import parse_address
from orchestr8.api import syntax
from orchestr8.api.field_errors import FieldErrors
from orchestr8.api.fields import ApiStruct, about, always

NameServer = tuple[str, int]  # address, port
_PORT = 53


class DnsDomain(ApiStruct, frozen=True, kw_only=True):
    """A DnsDomain names the DNS servers for the names below one domain."""

    suffix: Annotated[str, about("Domain whose names these servers know, such as corp.example.")] = always("")
    servers: Annotated[
        tuple[str, ...], about("Addresses of DNS servers, with a port if it is not 53: 10.0.0.2 or 10.0.0.2:5353.")
    ] = always(())


class DnsSettings(ApiStruct, frozen=True, kw_only=True):
    """DnsSettings names the DNS servers that nodes ask for names outside the cluster."""

    upstreams: Annotated[
        tuple[str, ...], about("Addresses of DNS servers; those of each node's own resolv.conf unless set.")
    ] = ()
    domains: Annotated[tuple[DnsDomain, ...], about("Domains with servers of their own.", merge_key="suffix")] = ()
    kube_dns_service: Annotated[
        bool | None,
        about(
            "Whether the Service kube-dns in kube-system is made when it is missing; default true.", zero_matters=True
        ),
    ] = None


def parse_server(text: str) -> NameServer | None:
    """Parse ``10.0.0.2``, ``10.0.0.2:5353``, ``fd00::2`` or ``[fd00::2]:5353``. Returns None for anything else."""
    host, port = text, str(_PORT)
    if text.startswith("["):
        host, closed, rest = text[1:].partition("]")
        port = rest.removeprefix(":") if rest else port if closed else ""
    elif text.count(":") == 1:
        host, _, port = text.partition(":")
    try:
        parse_address(host)
    except ValueError:
        return None
    return (host, int(port)) if port.isdigit() and 1 <= int(port) <= 65535 else None


OWN_DOMAIN = "cluster.local"
_SERVERS_MAX = 8
_DOMAINS_MAX = 64


def check_dns(errors: FieldErrors, dns: DnsSettings, path: str) -> None:
    _check_servers(errors, dns.upstreams, f"{path}.upstreams")
    if len(dns.domains) > _DOMAINS_MAX:
        errors.invalid(f"{path}.domains", len(dns.domains), f"must not have more than {_DOMAINS_MAX} items")
    suffixes: set[str] = set()
    for index, domain in enumerate(dns.domains):
        item_path, suffix = f"{path}.domains[{index}]", domain.suffix.strip(".").lower()
        problem = syntax.subdomain(suffix) if suffix else "name a domain, such as corp.example; all else is upstreams"
        if problem:
            errors.invalid(f"{item_path}.suffix", domain.suffix, problem)
        elif suffix == OWN_DOMAIN or suffix.endswith(f".{OWN_DOMAIN}"):
            errors.invalid(f"{item_path}.suffix", domain.suffix, "names of the cluster are answered by the nodes")
        elif suffix in suffixes:
            errors.duplicate(f"{item_path}.suffix", domain.suffix)
        suffixes.add(suffix)
        if not domain.servers:
            errors.required(f"{item_path}.servers", "the servers that know these names")
        _check_servers(errors, domain.servers, f"{item_path}.servers")


def _check_servers(errors: FieldErrors, servers: tuple[str, ...], path: str) -> None:
    if len(servers) > _SERVERS_MAX:
        errors.invalid(path, len(servers), f"must not have more than {_SERVERS_MAX} items")
    for index, server in enumerate(servers):
        if parse_server(server) is None:
            why = "must be an IP address, with a port if it is not 53: 10.0.0.2, 10.0.0.2:5353 or [fd00::2]:5353"
            errors.invalid(f"{path}[{index}]", server, why)
