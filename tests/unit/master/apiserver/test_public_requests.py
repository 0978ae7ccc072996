"""Requests that an Ingress proxy forwards from the public host name, and the route that it gets."""

from __future__ import annotations

import base64

import pytest

from orchestr8.api.core.configuration import Secret
from orchestr8.api.meta import ObjectMeta
from orchestr8.applications.public_host import PUBLIC_NAME, TOKEN_HEADER, WAKE_PATH, public_ingress
from orchestr8.master.access.public_host import public_url
from orchestr8.master.ingress.classic.routing import ingress_routes
from tests.support.apiserver.local_api import Api
from tests.support.ingress.classic.objects import service, settings, view_of

BROWSER = {"authorization": "Bearer secret", "x_forwarded_for": "127.0.0.9", "host": "admin.example.org"}


@pytest.mark.parametrize(
    ("stored", "headers", "status"),
    [
        (b"abc", {"x_orchestr8_proxy": "abc"}, 200),
        (b"abc", {"x_orchestr8_proxy": "abd"}, 401),
        (b"", {"x_orchestr8_proxy": ""}, 401),
        (b"abc", {"x_orchestr8_proxy": "abc", "authorization": ""}, 401),
    ],
)
async def test_proxy_needs_the_token_which_is_no_login(stored, headers, status):
    api = Api()
    api.store.put(Secret(metadata=ObjectMeta(name=PUBLIC_NAME, namespace="kube-system"), data={"token": stored}))
    assert (await api.call("GET", "/api/v1/namespaces", who=None, **BROWSER | headers)).status == status


async def test_cross_origin_check_applies_behind_the_proxy():
    api = Api()
    api.store.put(Secret(metadata=ObjectMeta(name=PUBLIC_NAME, namespace="kube-system"), data={"token": b"abc"}))
    headers = {"authorization": "", "x_orchestr8_proxy": "abc", "user_agent": "Mozilla/5.0", "origin": "https://shop"}
    assert b"cross-origin" in (await api.call("POST", "/ui/login", who=None, **BROWSER | headers)).body


def objects(ingress):
    def named(name):
        return {"name": name, "namespace": "kube-system"}

    api = service("kubernetes", "10.96.0.1", ("https", 443))
    return (
        settings(),
        {"kind": "IngressClass", "metadata": {"name": "orchestr8"}, "spec": {"controller": "orchestr8.io/ingress"}},
        ingress,
        api | {"metadata": {"name": "kubernetes", "namespace": "default"}},
        {"kind": "ConfigMap", "metadata": named("kube-root-ca.crt"), "data": {"ca.crt": "the CA"}},
        {"kind": "Secret", "metadata": named(PUBLIC_NAME), "data": {"token": base64.b64encode(b"abc").decode()}},
        {"kind": "Secret", "metadata": named(f"{PUBLIC_NAME}-tls")},
    )


def backend_of(ingress):
    listeners = ingress_routes(view_of(*objects(ingress))).listeners
    secure = next(each for each in listeners if (each.host.name, each.port) == ("admin.example.org", 443))
    return secure.virtual_hosts[0].rules[-1].backends[0]


def test_only_the_clusters_own_ingress_reaches_the_masters_and_verifies_them():
    ingress = public_ingress("admin.example.org", None, is_webhook_only=False)
    backend = backend_of(ingress)
    assert (backend.tls.authorities, backend.tls.server_name) == ("the CA", "kubernetes.default.svc")
    assert (backend.addresses, backend.request_headers.set) == ((("10.96.0.1", 443),), ((TOKEN_HEADER, "abc"),))
    copy = backend_of(ingress | {"metadata": ingress["metadata"] | {"namespace": "shop"}})
    assert not copy.addresses and not copy.request_headers.set


def test_restriction_survives_the_command_and_closes_the_host_if_it_cannot_be_enforced():
    live = public_ingress("old.example.org", None, is_webhook_only=False)
    live["metadata"]["annotations"]["traefik.ingress.kubernetes.io/router.middlewares"] = "login"
    assert not backend_of(public_ingress("admin.example.org", live, is_webhook_only=False)).addresses


def test_links_use_the_host_only_for_the_paths_that_it_serves():
    view = view_of(*objects(public_ingress("admin.example.org", None, is_webhook_only=True)))
    assert (public_url(view, WAKE_PATH), public_url(view, "/ui")) == ("https://admin.example.org", "")
