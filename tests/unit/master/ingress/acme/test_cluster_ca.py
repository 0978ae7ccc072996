"""Tests of the certificates that the cluster signs without ACME, and of what trusting their CA allows."""

from __future__ import annotations

import datetime as dt
from typing import Any

import pytest
import trio
from cryptography import x509
from cryptography.x509.verification import PolicyBuilder, Store, VerificationError
from msgspec.structs import replace

from orchestr8.api.cluster.ingress_settings import AcmeSettings
from orchestr8.api.core.configuration import Secret
from orchestr8.api.encoding import codec
from orchestr8.applications.objects import USE_CLUSTER_CA
from orchestr8.master.ingress.acme import certificate_orders
from orchestr8.master.ingress.acme.issuer import run_issuer
from orchestr8.master.ingress.host_route import IngressHostReport, host_report
from orchestr8.pki import ca, certificates
from orchestr8.pki.ingress_ca import IngressCA, new_seed
from orchestr8.util.clock import Clock
from orchestr8.util.names import system_name_generator
from tests.support.ingress.acme.issuer import cluster_with
from tests.support.ingress.classic.objects import AUTHORITY, NOW, ingress, tls

HOST = "shop.example.org"
ACME = AcmeSettings(directory="https://ca.example.com/dir")


def site(host: str = HOST, namespace: str = "shop", minute: int = 0) -> Any:
    entries = [{"hosts": [host], "secretName": "site"}]
    rule = host, "Prefix", "/", "a:80"
    document = ingress("site", rule, minute=minute, annotations={USE_CLUSTER_CA: "true"}, tls=entries)
    document["metadata"]["namespace"] = namespace
    return codec.from_builtins("Ingress", document)


def is_trusted(leaf: bytes, root: bytes, host: str = HOST, days: int = 0) -> bool:
    policy = PolicyBuilder().store(Store([ca.certificate_from_pem(root)])).time(NOW + dt.timedelta(days=days))
    try:
        policy.build_server_verifier(x509.DNSName(host)).verify(ca.certificate_from_pem(leaf), [])
    except VerificationError:
        return False
    return True


class World:
    def __init__(self) -> None:
        self.store = cluster_with({}, {"kind": "Namespace", "metadata": {"name": "other"}})

    async def lead(self, *objects: Any, days: int = 0) -> Any:
        """Store the objects, run a new leader's issuer on the given day, and return the site's Secret."""
        if objects:
            self.store.put(*objects)
        clock = Clock(NOW.timestamp() + days * 86_400 - trio.current_time())
        with trio.move_on_after(5):
            await run_issuer(self.store, self.store, clock, system_name_generator(), pytest.fail)
        return self.secret("shop")

    def secret(self, namespace: str, name: str = "site") -> Any:
        return self.store.view().get(Secret, namespace, name)

    def report(self, namespace: str = "shop") -> IngressHostReport:
        return host_report(self.store.view(), namespace, HOST, NOW)

    def acme_orders(self) -> list[certificate_orders.CertificateOrder]:
        return [each for each in certificate_orders.due_orders(self.store.view(), ACME, NOW) if each.secret == "site"]


async def test_certificate_is_renewed_under_the_same_ca_and_follows_the_host(autojump_clock) -> None:
    world = World()
    first = await world.lead(site())
    root = world.report().ca.encode()
    assert is_trusted(first.data["tls.crt"], root) and not certificates.read(first.data["tls.crt"]).for_clients
    assert world.secret("shop", "t") is None, "an Ingress without the annotation waits for its owner's Secret"
    assert await world.lead(days=59) == first
    renewed = await world.lead(days=61)
    assert is_trusted(renewed.data["tls.crt"], root, days=120) and renewed.data["ca.crt"] == root
    moved = await world.lead(site("new.example.org"), days=62)
    assert is_trusted(moved.data["tls.crt"], moved.data["ca.crt"], "new.example.org", days=62)


@pytest.mark.parametrize("replaces_ours", [False, True])
async def test_certificate_of_a_user_is_never_replaced(autojump_clock, replaces_ours: bool) -> None:
    world, own = World(), codec.from_builtins("Secret", tls("site"))
    if replaces_ours:  # `apply` keeps the annotations
        own = replace(await world.lead(site()), data=own.data)
    assert (await world.lead(site(), own, days=400)).data == own.data
    assert not world.acme_orders()
    assert f"is not valid for {HOST}" in world.report().problems["site"][-1]


async def test_acme_takes_over_and_its_certificate_is_kept_until_it_expires(autojump_clock) -> None:
    world = World()
    ours = await world.lead(site())
    (order,) = world.acme_orders()
    public = codec.from_builtins("Secret", tls("site")).data
    ordered = certificate_orders.certificate_secret(order, ours, "url", public["tls.crt"], public["tls.key"], NOW)
    assert (await world.lead(ordered, days=89)).data == public
    assert certificate_orders.issuer_of(await world.lead(days=91)) == "cluster"


async def test_another_namespace_gets_no_key_that_the_trusted_ca_accepts(autojump_clock) -> None:
    world = World()
    root = (await world.lead(site(), site(namespace="other", minute=1))).data["ca.crt"]
    assert world.secret("other") is None and world.report("other").taken and not world.report().taken
    for host in (f"admin.{HOST}", "bank.example.com", HOST):  # without records, an older Ingress owns the host
        await world.lead(site(host, "other", minute=-1))
        data = world.secret("other").data
        assert is_trusted(data["tls.crt"], data["ca.crt"], host) and not is_trusted(data["tls.crt"], root, host)


async def test_reported_ca_cannot_be_replaced_through_the_secret(autojump_clock) -> None:
    world = World()
    secret = await world.lead(site())
    await world.lead(replace(secret, data={**secret.data, "ca.crt": AUTHORITY.certificate_pem}))
    assert ca.spki_sha256(world.report().ca.encode()) == ca.spki_sha256(secret.data["ca.crt"])


@pytest.mark.parametrize(("host", "expected"), [(HOST, True), ("bank.example.com", False), ("example.org", False)])
def test_key_of_the_ca_cannot_sign_for_other_hosts(host: str, expected: bool) -> None:
    authority = IngressCA(new_seed(), "shop", [HOST]).authority(NOW, b"")
    subject = certificates.CertificateSubject(host, "", serves=True, addresses=(host,))
    leaf = certificates.issue(authority, ca.new_key().public_key(), subject, NOW)
    assert is_trusted(leaf, authority.certificate_pem, host) == expected


@pytest.mark.parametrize("busy", ["shop", "other"])
async def test_only_an_operation_gets_its_certificate_without_a_pause(autojump_clock, nursery, monkeypatch, busy):
    monkeypatch.setattr("orchestr8.master.ingress.acme.issuer.unfinished_requests", lambda view, name: name == busy)
    world = World()
    nursery.start_soon(world.lead)
    await trio.sleep(1)
    world.store.put(site())
    await trio.sleep(0.1)
    assert (world.secret("shop") is not None) == (busy == "shop")
