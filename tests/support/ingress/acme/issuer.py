"""A store with an Ingress and a proxy, for tests of the ACME issuer."""

from __future__ import annotations

from typing import Any

from orchestr8.api.core.configuration import ConfigMap
from orchestr8.api.encoding import codec
from orchestr8.api.machinery.defaults import apply_defaults
from orchestr8.master.ingress import classic as names
from orchestr8.master.ingress.acme.client import WebResponse
from tests.support.ingress.classic.objects import ingress
from tests.support.nodes.fakes import FakeStore

PROXY = {
    "kind": "Pod",
    "metadata": {"name": "proxy", "namespace": names.NAMESPACE, "labels": {names.POD_LABEL: "proxy"}},
    "status": {"hostIP": "127.0.0.1", "conditions": [{"type": "Ready", "status": "True"}]},
}


def cluster_with(acme: dict[str, Any], *more: dict[str, Any]) -> FakeStore:
    """Return a store with an Ingress that needs a certificate, and a proxy."""
    settings = {"kind": "ClusterSettings", "metadata": {"name": "cluster"}}
    objects = [
        *({"kind": "Namespace", "metadata": {"name": name}} for name in ("shop", names.NAMESPACE)),
        {**settings, "spec": {"ingress": {"enabled": True, "acme": acme}}},
        ingress("web", ("h.com", "Prefix", "/", "a:80"), tls=[{"hosts": ["h.com"], "secretName": "t"}]),
    ]
    store = FakeStore()
    store.put(*(apply_defaults(codec.from_builtins(each["kind"], each)) for each in (*objects, PROXY, *more)))
    return store


def proxy_answer(store: FakeStore, url: str) -> WebResponse:
    challenges = store.view().get(ConfigMap, names.NAMESPACE, names.CHALLENGES)
    assert challenges is not None
    return WebResponse(200, {}, challenges.data[url.rpartition("/")[2]].encode())
