"""Tests that an exception for one certificate leaves the others alone."""

from __future__ import annotations

import pytest
import trio

from orchestr8.api.core.configuration import Secret
from orchestr8.api.core.events import Event
from orchestr8.api.encoding import codec
from orchestr8.applications.objects import USE_CLUSTER_CA
from orchestr8.master.ingress.acme import cluster_ca
from orchestr8.master.ingress.acme.issuer import run_issuer
from orchestr8.util.clock import Clock
from orchestr8.util.names import system_name_generator
from tests.support.errors import Bug
from tests.support.ingress.acme.issuer import cluster_with
from tests.support.ingress.classic.objects import NOW, ingress


async def test_only_one_certificate_fails_and_it_is_retried(autojump_clock, monkeypatch, nursery, unexpected_errors):
    bug, store = Bug(monkeypatch, cluster_ca, "signed_secret", "bad.example.org"), cluster_with({})
    for name in ("bad", "good"):
        host = f"{name}.example.org"
        tls = [{"hosts": [host], "secretName": name}]
        document = ingress(name, (host, "Prefix", "/", "a:80"), annotations={USE_CLUSTER_CA: "true"}, tls=tls)
        store.put(codec.from_builtins("Ingress", document))
    nursery.start_soon(run_issuer, store, store, Clock(NOW.timestamp()), system_name_generator(), pytest.fail)
    await trio.sleep(5)
    events = {each.involved_object.name: each.reason for each in store.view().list(Event)}
    assert events == {"bad": "CertificateFailed", "good": "CertificateObtained"}
    bug.is_fixed = True
    await trio.sleep(65)
    assert store.view().get(Secret, "shop", "bad") is not None
    assert set(unexpected_errors.take()) == {"a certificate order"}
