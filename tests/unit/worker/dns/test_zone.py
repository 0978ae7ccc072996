"""Tests of the cluster's DNS zone against each case of the Kubernetes DNS specification 1.1."""

from __future__ import annotations

import msgspec
import pytest

from orchestr8.api.network.service import Service, ServicePort, SliceEndpointPort
from orchestr8.worker.dns.zone import Records, SrvTarget, Zone
from tests.support.dns.objects import endpoint, external, known, service, slice_of

HTTP = ServicePort(name="http", port=80)
WEB_PORT = SliceEndpointPort(name="http", port=8080, protocol="TCP")


@pytest.fixture
def zone() -> Zone:
    zone = Zone()
    zone.update(
        known(
            service("api", "10.96.0.5", "fd00::5", ports=(HTTP, ServicePort(name="dns", port=53, protocol="UDP"))),
            service("web", ports=(HTTP,)),
            slice_of(
                "web",
                endpoint("10.70.1.5", "web-0"),
                endpoint("10.70.2.5"),
                endpoint("10.70.3.5", "web-2", ready=False),
                ports=(WEB_PORT,),
            ),
            slice_of("web", endpoint("fd00:1::5", "web-0"), name="web-6", ports=(WEB_PORT,)),
            service("idle"),
            slice_of("idle", endpoint("10.70.9.9", ready=False)),
            external("outside", "Example.COM."),
        )
    )
    return zone


@pytest.mark.parametrize(
    ("name", "wanted"),
    [
        ("dns-version.cluster.local", {"TXT": ("1.1.0",)}),
        ("cluster.local", {"NS": ("ns.dns.cluster.local",)}),
        ("ns.dns.cluster.local", {"A": ("169.254.1.1",)}),
        ("kube-system.svc.cluster.local", {}),
        ("kube-dns.kube-system.svc.cluster.local", {"A": ("169.254.1.1",)}),
        (
            "_dns-tcp._tcp.kube-dns.kube-system.svc.cluster.local",
            {"SRV": (SrvTarget(100, 53, "kube-dns.kube-system.svc.cluster.local"),)},
        ),
        ("svc.cluster.local", {}),
        ("default.svc.cluster.local", {}),
        ("nowhere.svc.cluster.local", None),
        ("api.default.svc.cluster.local", {"A": ("10.96.0.5",), "AAAA": ("fd00::5",)}),
        ("api.nowhere.svc.cluster.local", None),
        ("_tcp.api.default.svc.cluster.local", {}),
        ("_sctp.api.default.svc.cluster.local", None),
        ("_http._tcp.api.default.svc.cluster.local", {"SRV": (SrvTarget(100, 80, "api.default.svc.cluster.local"),)}),
        ("_dns._udp.api.default.svc.cluster.local", {"SRV": (SrvTarget(100, 53, "api.default.svc.cluster.local"),)}),
        ("_dns._tcp.api.default.svc.cluster.local", None),
        ("web.default.svc.cluster.local", {"A": ("10.70.1.5", "10.70.2.5"), "AAAA": ("fd00:1::5",)}),
        ("web-0.web.default.svc.cluster.local", {"A": ("10.70.1.5",), "AAAA": ("fd00:1::5",)}),
        ("10-70-2-5.web.default.svc.cluster.local", {"A": ("10.70.2.5",)}),
        ("web-2.web.default.svc.cluster.local", None),
        ("idle.default.svc.cluster.local", None),
        ("outside.default.svc.cluster.local", {"CNAME": ("example.com",)}),
        ("x.outside.default.svc.cluster.local", None),
        ("10-70-1-5.default.pod.cluster.local", {"A": ("10.70.1.5",)}),
        ("fd00-1--5.default.pod.cluster.local", {"AAAA": ("fd00:1::5",)}),
        ("nonsense.default.pod.cluster.local", None),
        ("default.pod.cluster.local", {}),
        ("too.many.labels.web.default.svc.cluster.local", None),
        (".svc.cluster.local", None),
        ("cluster.local.example.com", None),
        ("mycluster.local", None),
    ],
)
def test_each_name_has_its_records(zone: Zone, name: str, wanted: Records | None) -> None:
    assert zone.records(name) == wanted


def test_srv_of_a_headless_service_names_each_ready_endpoint_and_its_own_port(zone: Zone) -> None:
    records = zone.records("_http._tcp.web.default.svc.cluster.local")
    assert records is not None
    hosts = {(target.host, target.port) for target in records["SRV"] if isinstance(target, SrvTarget)}
    assert hosts == {
        ("web-0.web.default.svc.cluster.local", 8080),
        ("10-70-2-5.web.default.svc.cluster.local", 8080),
    }


def test_ptr_records_name_services_and_endpoints(zone: Zone) -> None:
    assert zone.ptr_names("10.96.0.5") == ("api.default.svc.cluster.local",)
    assert zone.ptr_names("fd00::5") == ("api.default.svc.cluster.local",)
    assert zone.ptr_names("10.70.1.5") == ("web-0.web.default.svc.cluster.local",)
    assert zone.ptr_names("10.70.3.5") == ()
    assert zone.ptr_names("10.70.9.9") == ()


def test_removed_and_changed_records_are_dropped() -> None:
    zone = Zone()
    before = known(service("api", "10.96.0.5"), service("web"), slice_of("web", endpoint("10.70.1.5", "web-0")))
    zone.update(before)
    generation = zone.generation
    zone.update(dict(before))
    assert zone.generation == generation, "nothing changed, so ready answers stay good"
    zone.update({**before, **known(slice_of("web", endpoint("10.70.1.6", "web-1")))})
    assert zone.generation == generation + 1
    assert zone.records("web-0.web.default.svc.cluster.local") is None
    assert zone.ptr_names("10.70.1.5") == ()
    assert zone.ptr_names("10.70.1.6") == ("web-1.web.default.svc.cluster.local",)
    zone.update({})
    assert zone.records("api.default.svc.cluster.local") is None
    assert zone.records("default.svc.cluster.local") is None
    assert zone.ptr_names("10.96.0.5") == ()


def test_endpoint_of_two_services_has_two_ptr_names() -> None:
    zone = Zone()
    zone.update(
        known(*(part for name in ("a", "b") for part in (service(name), slice_of(name, endpoint("10.70.1.5")))))
    )
    assert set(zone.ptr_names("10.70.1.5")) == {
        "10-70-1-5.a.default.svc.cluster.local",
        "10-70-1-5.b.default.svc.cluster.local",
    }


def test_endpoints_follow_a_slice_to_another_service() -> None:
    zone = Zone()
    first = slice_of("a", endpoint("10.70.1.5"), name="s")
    zone.update(known(service("a"), service("b"), first))
    moved = msgspec.structs.replace(
        first, metadata=msgspec.structs.replace(first.metadata, labels={"kubernetes.io/service-name": "b"})
    )
    zone.update(known(service("a"), service("b"), moved))
    assert zone.records("a.default.svc.cluster.local") is None
    assert zone.records("b.default.svc.cluster.local") == {"A": ("10.70.1.5",)}


def with_aliases(plain: Service, aliases: str) -> Service:
    metadata = msgspec.structs.replace(plain.metadata, annotations={"orchestr8.io/dns-aliases": aliases})
    return msgspec.structs.replace(plain, metadata=metadata)


def test_aliases_resolve_in_their_namespace_until_removed() -> None:
    database = with_aliases(service("my-db"), "My_DB, db.internal,shared,idle")
    others = (slice_of("my-db", endpoint("10.70.1.5")), with_aliases(service("api", "10.96.0.5"), "shared"))
    zone = Zone()
    zone.update(known(database, service("idle"), service("internal", "10.96.0.6"), *others))
    for alias in ("my_db", "db.internal"):
        assert zone.records(f"{alias}.default.svc.cluster.local") == {"A": ("10.70.1.5",)}
    assert zone.records("shared.default.svc.cluster.local") == {"A": ("10.96.0.5", "10.70.1.5")}
    assert zone.records("my_db.shop.svc.cluster.local") is None
    assert zone.records("idle.default.svc.cluster.local") is None, "the name of a Service is never another's"
    zone.update(known(service("my-db"), *others))
    assert zone.records("my_db.default.svc.cluster.local") is None
    assert zone.records("shared.default.svc.cluster.local") == {"A": ("10.96.0.5",)}


@pytest.mark.parametrize("number", [-1, 0, 70_000])
def test_invalid_port_has_no_srv_record(number: int) -> None:
    zone, port = Zone(), msgspec.structs.replace(WEB_PORT, port=number)
    zone.update(known(service("web", ports=(HTTP,)), slice_of("web", endpoint("10.70.1.5"), ports=(port,))))
    assert not zone.records("_http._tcp.web.default.svc.cluster.local")
    assert zone.records("web.default.svc.cluster.local") == {"A": ("10.70.1.5",)}
