"""The ``dns`` section of ClusterSettings: the servers that resolve names outside the cluster."""

from __future__ import annotations

from typing import Annotated

from orchestr8.api.fields import ApiStruct, about, always
from orchestr8.api.validation import syntax
from orchestr8.api.validation.field_errors import FieldErrors
from orchestr8.util.addresses import parse_address
from orchestr8.util.digits import is_whole_number

NameServer = tuple[str, int]  # address, port
_PORT = 53


class DnsDomain(ApiStruct, frozen=True, kw_only=True):
    """A DnsDomain lists the DNS servers for one domain."""

    suffix: Annotated[str, about("Domain that these servers resolve, such as corp.example.")] = always("")
    servers: Annotated[
        tuple[str, ...], about("DNS server addresses with an optional port (default 53): 10.0.0.2 or 10.0.0.2:5353.")
    ] = always(())


class DnsSettings(ApiStruct, frozen=True, kw_only=True):
    """DnsSettings lists the DNS servers that nodes query for names outside the cluster."""

    upstreams: Annotated[
        tuple[str, ...], about("DNS server addresses. Defaults to the servers in each node's resolv.conf.")
    ] = ()
    domains: Annotated[
        tuple[DnsDomain, ...], about("Domains that have their own DNS servers.", merge_key="suffix")
    ] = ()
    kube_dns_service: Annotated[
        bool | None,
        about(
            "Whether to create the kube-dns Service in kube-system if it is missing. Defaults to true.",
            zero_matters=True,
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
    return (host, int(port)) if is_whole_number(port) and 1 <= int(port) <= 65535 else None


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
        problem = (
            syntax.subdomain(suffix)
            if suffix
            else ("must be a domain such as corp.example; use upstreams for all other names")
        )
        if problem:
            errors.invalid(f"{item_path}.suffix", domain.suffix, problem)
        elif suffix == OWN_DOMAIN or suffix.endswith(f".{OWN_DOMAIN}"):
            errors.invalid(
                f"{item_path}.suffix", domain.suffix, "cluster names are resolved by the nodes and cannot be forwarded"
            )
        elif suffix in suffixes:
            errors.duplicate(f"{item_path}.suffix", domain.suffix)
        suffixes.add(suffix)
        if not domain.servers:
            errors.required(f"{item_path}.servers", "the DNS servers for this domain")
        _check_servers(errors, domain.servers, f"{item_path}.servers")


def _check_servers(errors: FieldErrors, servers: tuple[str, ...], path: str) -> None:
    if len(servers) > _SERVERS_MAX:
        errors.invalid(path, len(servers), f"must not have more than {_SERVERS_MAX} items")
    for index, server in enumerate(servers):
        if parse_server(server) is None:
            why = "must be an IP address, with a port if it is not 53: 10.0.0.2, 10.0.0.2:5353 or [fd00::2]:5353"
            errors.invalid(f"{path}[{index}]", server, why)
