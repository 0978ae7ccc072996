"""Tests of stable addresses, and of the names that only pods with Docker options can resolve."""

from __future__ import annotations

from random import Random

import dns.message
import msgspec
import pytest

from orchestr8.api.meta import with_metadata
from orchestr8.api.well_known import DNS_ALIASES, RESOLVES_TO
from orchestr8.worker.dns.base import DockerClient
from orchestr8.worker.dns.resolver import Resolver
from orchestr8.worker.dns.zone import Zone
from tests.support.dns.objects import endpoint, known, service, slice_of

API = with_metadata(service("api"), annotations={RESOLVES_TO: "stable", DNS_ALIASES: "my_api,tasks.api"})
API = msgspec.structs.replace(API, spec=msgspec.structs.replace(API.spec, selector={"app": "api"}))
PODS = slice_of("api", endpoint("10.70.1.5"))
PROXY = DockerClient(namespace="default", labels={"app": "proxy"}, addresses=("10.70.1.9",))
NEW_REPLICA = DockerClient(namespace="default", labels={"app": "api"}, addresses=("10.70.1.6", "fd70::6"))
STRANGER = DockerClient(namespace="other", labels={"app": "api"}, addresses=("10.70.1.7",))
FULL = "api.default.svc.cluster.local"


def resolver(*objects) -> Resolver:
    zone = Zone()
    zone.update(known(*objects))
    return Resolver(zone, Random(0), lambda: 0.0)


def addresses(server: Resolver, name: str, client: DockerClient | None) -> list[str] | None:
    """Return the addresses of a name, or None if the query is forwarded."""
    wire = server.answer_now(dns.message.make_query(name, "A").to_wire(), tcp=False, client=client)
    if not isinstance(wire, bytes):
        return None
    return sorted(each.address for rrset in dns.message.from_wire(wire).answer for each in rrset)


def test_answers_depend_on_the_client_and_never_leak_through_the_cache() -> None:
    server = resolver(API, PODS, service("stable", "10.96.0.5"))
    for name, client, expected in 2 * [
        (FULL, None, ["10.96.0.5"]),
        (FULL, NEW_REPLICA, ["10.70.1.5", "10.70.1.6"]),
        (FULL, STRANGER, ["10.96.0.5"]),
        ("api", PROXY, ["10.96.0.5"]),
        ("api", None, None),
        ("api", STRANGER, None),
        ("MY_API", PROXY, ["10.96.0.5"]),
        ("tasks.api", PROXY, ["10.70.1.5"]),
        ("www.example.com", PROXY, None),
        (".", PROXY, None),
    ]:
        assert addresses(server, name, client) == expected, (name, client)


@pytest.mark.parametrize("others", [(), (service("stable"),), (service("stable", "10.96.0.5", namespace="other"),)])
def test_without_its_stable_address_a_name_resolves_to_the_pods(others: tuple) -> None:
    assert addresses(resolver(API, PODS, *others), FULL, None) == ["10.70.1.5"]
