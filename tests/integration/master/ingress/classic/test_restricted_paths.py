"""Tests that a request which ingress-nginx rejects does not reach an open path or backend instead."""

from __future__ import annotations

import pytest

from orchestr8.master.ingress.classic import routing
from orchestr8.master.ingress.classic.annotation_reader import PREFIX
from tests.support.ingress.classic.annotated import CLASS, TLS, A, login, secret, web
from tests.support.ingress.classic.objects import backend, ingress, tls, view_of
from tests.support.ingress.classic.other_namespaces import of
from tests.support.ingress.proxy.filters import SECRET_HASH
from tests.support.ingress.proxy.routes import HTTP, HTTPS, TRUST, certificate

SPECIFIC = "ImplementationSpecific"
OFFICE, REGEX = {"allowlist-source-range": "192.0.2.1"}, {"use-regex": "true"}
ROOT, REWRITE = ("Prefix", "/", {}), (SPECIFIC, "/old/(.*)", {"rewrite-target": "/$1"})
# Each case has the paths of a host, oldest first, and the status for some requests.
ANY_CLASS = [
    ([ROOT, (SPECIFIC, "/admin", OFFICE)], {"/admin.php": 403, "/%61dmin": 403, "/ADMIN": 200}),
    ([ROOT, ("Prefix", "/admin", OFFICE)], {"/admin/x": 403, "/admin.php": 200}),
    ([ROOT, REWRITE, ("Prefix", "/admin", OFFICE)], {"/ADMIN/x": 403, "/admin.php": 403, "/shop": 200}),
    ([ROOT, REWRITE, ("Exact", "/admin", OFFICE)], {"/admin/x": 403, "/shop": 200}),
    ([ROOT, (SPECIFIC, "/admin|/secret", OFFICE | REGEX)], {"/x/secret": 403, "/x/admin": 200}),
    ([("Exact", "/a", {}), (SPECIFIC, "/[a-z]+", OFFICE | REGEX)], {"/a": 403}),
    ([(SPECIFIC, "/a.", REGEX), (SPECIFIC, "/ab", OFFICE)], {"/ab": 403, "/ac": 200}),
    ([("Prefix", "/", OFFICE), ("Prefix", "/a", {"rewrite-target": "/a"})], {"/A": 403, "/ab": 403, "/a": 200}),
    ([ROOT, ("Prefix", "/a/", {}), (SPECIFIC, "/a", OFFICE)], {"/a": 503, "/ab": 503, "/b": 200}),
    ([ROOT, (SPECIFIC, "/a/", OFFICE), (SPECIFIC, "/a", OFFICE)], {"/a/x": 403, "/ab": 403}),
    ([ROOT, (SPECIFIC, "/(.*)/(.*)/(.*)/admin", OFFICE | REGEX)], {"/a/b/c/admin" + "/a" * 4000: 404, "/a": 200}),
    ([("Prefix", "/", OFFICE), REWRITE, ("Prefix", "/a/", {})], {"/a": 403, "/a/x": 200}),
]
NGINX_CLASS = [
    ([("Prefix", "/", OFFICE), (SPECIFIC, "/static/*", {})], {"/static/x": 403}),
]


def ingresses(host, paths, **spec):
    return [
        ingress(
            f"{host}-{number}",
            (host, kind, path, "a:80"),
            minute=number,
            annotations={PREFIX + name: value for name, value in annotations.items()},
            **spec,
        )
        for number, (kind, path, annotations) in enumerate(paths)
    ]


@pytest.mark.parametrize(("class_name", "cases"), [(None, ANY_CLASS), ("nginx", ANY_CLASS + NGINX_CLASS)])
def test_a_restricted_path_takes_the_requests_that_it_takes_in_nginx(serve, class_name, cases):
    hosts = {f"n{number}.com": case for number, case in enumerate(cases)}
    objects = (
        each for host, (paths, _) in hosts.items() for each in ingresses(host, paths, ingressClassName=class_name)
    )
    proxy = serve(view_of(A, CLASS, *objects))
    found = [{path: proxy.ask(HTTP, host, path).status for path in wanted} for host, (_, wanted) in hosts.items()]
    assert found == [wanted for _, wanted in cases]


def test_a_prefix_for_traefik_is_closed_as_a_string(serve):
    middleware = {"traefik.ingress.kubernetes.io/router.middlewares": "shop-login@kubernetescrd"}
    proxy = serve(view_of(A, web({}), ingress("admin", ("h.com", "Prefix", "/admin", "a:80"), annotations=middleware)))
    assert [proxy.ask(HTTP, "h.com", path).status for path in ("/admin.php", "/shop")] == [503, 200]


@pytest.mark.parametrize(
    ("restricted", "statuses"),
    [((SPECIFIC, "/app/admin.*", OFFICE | REGEX), [503, 503]), (("Prefix", "/app/admin", OFFICE), [403, 200])],
)
def test_a_guest_is_closed_if_its_open_path_would_get_restricted_requests(serve, restricted, statuses):
    owner = ingress("owner", ("h.com", "Prefix", "/", "a:80"), minute=-1)
    owner["metadata"]["annotations"] = {"ingress.orchestr8.io/share-hosts": "other"}
    guests = (of("other", each) for each in (A, *ingresses("h.com", [("Prefix", "/app", {}), restricted])))
    proxy = serve(view_of(A, owner, *guests))
    assert [proxy.ask(HTTP, "h.com", path).status for path in ("/app/admin", "/app/x", "/")] == [*statuses, 200]


def test_the_first_password_of_a_user_counts(asking):
    lines = f"ann:{SECRET_HASH}\nann:{{SHA}}UWuXg/ylF+7L0dBk2i0WUxCxl1k="
    ask = asking(web({"auth-type": "basic", "auth-secret": "users"}), secret("users", {"auth": lines}))
    assert [ask(headers=login("ann", each)).status for each in ("secret", "p")] == [200, 401]


def test_client_certificates_cannot_be_forged_or_avoided(serve):
    guarded = web({"auth-tls-secret": "shop/ca"}, "/admin", name="admin", **TLS)
    sibling = web({}, "/app", defaultBackend=backend("a:80"))
    proxy = serve(view_of(A, tls("have"), secret("ca", {"ca.crt": TRUST}), guarded, sibling))
    forged = {"ssl-client-subject-dn": "CN=root", "SSL_Client_Verify": "SUCCESS"}
    for path in ("/admin", "/app", "/else"):
        seen = proxy.ask(HTTPS, "h.com", path, tls=True, client=certificate("ann"), headers=forged).seen
        assert not [name for name in seen["headers"] if name.startswith("ssl")]
    assert proxy.ask(HTTP, "other.com").status == 404


def test_a_revocation_list_closes_the_host(serve):
    guarded = web({"auth-tls-secret": "shop/ca"}, "/admin", name="admin", **TLS)
    view = view_of(A, tls("have"), secret("ca", {"ca.crt": TRUST, "ca.crl": "list"}), guarded, web({}))
    assert serve(view).ask(HTTPS, "h.com", tls=True, client=certificate("ann")).status == 503
    assert "ca.crl" in routing.ingress_routes(view).problems["shop/admin"][0]


def test_a_missing_ca_closes_the_host(serve):
    guarded = web({"auth-tls-secret": "shop/ca"}, "/admin", name="admin", **TLS)
    proxy = serve(view_of(A, tls("have"), guarded, web({})))
    assert proxy.ask(HTTP, "h.com").status == 308
    with pytest.raises(OSError):
        proxy.ask(HTTPS, "h.com", tls=True)
