"""Tests that an access restriction written for any controller is enforced by real HAProxy, or closes the route."""

from __future__ import annotations

from pathlib import Path

import pytest

from orchestr8.master.ingress.classic import routing
from orchestr8.master.status.problems.listing import state_problems
from tests.support.ingress.classic.annotated import A, B, login, read_manifests, secret, web
from tests.support.ingress.classic.objects import NOW, backend, ingress, settings, view_of
from tests.support.ingress.classic.other_namespaces import of
from tests.support.ingress.proxy.filters import SECRET_HASH
from tests.support.ingress.proxy.routes import HTTP

NGINX, TRAEFIK = "nginx.ingress.kubernetes.io/", "traefik.ingress.kubernetes.io/"
SNIPPET = f"{NGINX}configuration-snippet"
ENFORCED = [
    ({"haproxy.org/allow-list": "192.0.2.0/24"}, 403),
    ({"haproxy.org/allow-list": "192.0.2.0/24, 127.0.0.0/8"}, 200),
    ({"haproxy.org/deny-list": "127.0.0.0/8"}, 403),
    ({"haproxy-ingress.github.io/allowlist-source-range": "192.0.2.1"}, 403),
    ({"haproxy.router.openshift.io/ip_whitelist": "192.0.2.1 192.0.2.2"}, 403),
    ({f"{TRAEFIK}whitelist-source-range": "192.0.2.1"}, 403),
    ({"alb.ingress.kubernetes.io/inbound-cidrs": "192.0.2.0/24"}, 403),
    ({"haproxy-ingress.github.io/auth-secret": "users"}, 401),
    ({"ingress.kubernetes.io/auth-type": "basic", f"{NGINX}auth-type": "basic", f"{NGINX}auth-secret": "users"}, 401),
]
CLOSED = [
    {f"{NGINX}whitelist-source-range": "127.0.0.0/8", "ingress.kubernetes.io/whitelist-source-range": "192.0.2.1"},
    {f"{NGINX}whitelist-source-ranges": "192.0.2.1"},
    {f"{NGINX}enable-global-auth": "true"},
    {f"{NGINX}auth-tls-verify-client": "on"},
    {"ingress.kubernetes.io/auth-url": "http://sso"},
    {"haproxy.org/allow-list": "patterns/offices"},
    {"haproxy.org/backend-config-snippet": "timeout server 5s\nhttp-request deny"},
    {"haproxy-ingress.github.io/oauth": "oauth2_proxy"},
    {f"{TRAEFIK}router.tls.options": "shop-mtls@kubernetescrd"},
    {f"{TRAEFIK}router.entrypoints": "vpn"},
    {"konghq.com/plugins": "key"},
    {"nginx.com/jwt-key": "key"},
    {"nginx.org/location-snippets": "deny all;"},
    {"ingress.pomerium.io/allowed_users": '["ann"]'},
    {"alb.ingress.kubernetes.io/auth-type": "oidc"},
    {"alb.ingress.kubernetes.io/scheme": "internal"},
    {"appgw.ingress.kubernetes.io/use-private-ip": "true"},
    {"appgw.ingress.kubernetes.io/waf-policy-for-path": "/subscriptions/1"},
    {"octavia.ingress.kubernetes.io/internal": "true"},
    {"k8s.apisix.apache.org/plugin-config-name": "key"},
    {"zalando.org/skipper-filter": 'basicAuth("/users")'},
    {"virtual-server.f5.com/allow-source-range": "192.0.2.0/24"},
    {"kubernetes.io/elb.acl-id": "offices"},
    {"example.com/auth": "oidc"},
    {"example.com/auth-url": "http://sso"},
    {"example.com/whitelist-source-range": "192.0.2.1"},
    {"example.com/ipAllowList": "192.0.2.1"},
    {"example.com/forwardauth": "http://sso"},
    {"example.com/allowed-ips": "192.0.2.1"},
    {"example.com/configuration-snippet": "deny all;"},
    {"auth-type": "basic"},
    {SNIPPET: "allow 192.0.2.1; deny all;"},
    {SNIPPET: 'add_header a "#"; deny all;'},
    {SNIPPET: "add_header a it's; deny all; add_header b it's;"},
    {SNIPPET: "auth_request /sso;"},
    {SNIPPET: "access_by_lua_block { ngx.exit(403) }"},
    {SNIPPET: "if ($request_method != GET) { return 405; }"},
    {SNIPPET: 'if ($cookie_user = "") { return 302 /login; }'},
    {SNIPPET: "location /metrics { rewrite ^ / last; }"},
    {SNIPPET: "location /metrics { access_log off; }"},
    {SNIPPET: "rewrite ^/admin https://sso.example.org redirect;"},
    {f"{NGINX}enable-modsecurity": "true"},
    {f"{NGINX}enable-owasp-core-rules": "true"},
    {f"{NGINX}whitelist-source-range": ""},
    {f"{NGINX}denylist-source-range": " , "},
]
OPEN = [
    {SNIPPET: '# deny all;\nmore_set_headers "X-Frame-Options: deny";\nproxy_set_header a ${host};'},
    {SNIPPET: "if ($request_method = OPTIONS) { return 204; }"},
    {SNIPPET: "if ($host = www.h.com) { rewrite ^/(.*)$ https://h.com/$1 permanent; }"},
    {f"{NGINX}enable-global-auth": "false", f"{NGINX}limit-whitelist": "192.0.2.1"},
    {f"{TRAEFIK}router.entrypoints": "web, websecure", f"{TRAEFIK}router.tls": "true"},
    {"alb.ingress.kubernetes.io/auth-type": "none", "alb.ingress.kubernetes.io/ssl-policy": "modern"},
    {"haproxy.org/cors-allow-origin": "*"},
]


def reported(view):
    return {each.hurts: each.cause for each in state_problems(view, NOW) if each.reason == "NotServed"}


def test_restrictions_of_other_controllers_are_enforced_or_reported(serve):
    view = view_of(settings(), *read_manifests(Path(__file__).with_name("manifests") / "other_controllers.yaml"))
    proxy = serve(view)
    assert [proxy.ask(HTTP, f"{name}.test").status for name in ("one", "two", "three")] == [403, 401, 503]
    assert proxy.ask(HTTP, "two.test", headers=login("jo", "open")).status == 200
    ((hurts, cause),) = reported(view).items()
    assert hurts == "ingress shop/three" and "router.middlewares cannot be enforced" in cause


def test_each_annotation_is_enforced_closes_the_route_or_is_reported_as_ignored(serve):
    cases = [*ENFORCED, *((each, 503) for each in CLOSED), *((each, 200) for each in OPEN)]
    sites = [
        ingress(f"n{n}", (f"n{n}.com", "Prefix", "/", "a:80"), annotations=each) for n, (each, _) in enumerate(cases)
    ]
    view = view_of(settings(), A, secret("users", {"ann": SECRET_HASH}), *sites)
    proxy, problems, ignored = serve(view), reported(view), routing.ingress_routes(view).ignored
    for number, (case, status) in enumerate(cases):
        assert proxy.ask(HTTP, f"n{number}.com").status == status, case
        cause = problems.get(f"ingress shop/n{number}", "")
        assert any(key in cause for key in case) == (status == 503), case
        assert case not in OPEN or f"shop/n{number}" in ignored


def test_unrelated_annotations_are_left_alone(serve):
    unrelated = {
        "cert-manager.io/issuer": "ca",
        "acme.cert-manager.io/http01-edit-in-place": "true",
        "kubernetes.io/tls-acme": "true",
        "external-dns.alpha.kubernetes.io/access": "private",
        "helm.sh/resource-policy": "keep",
        "checksum/auth-secret": "3f9a",
        "link.argocd.argoproj.io/sso": "https://sso.example.org",
        "notifications.argoproj.io/subscribe.on-deployed.auth": "ops",
        "gethomepage.dev/widget.password": "{{PASSWORD}}",
        "example.com/author": "ann",
        "example.com/auth-owner": "ann",
        "example.com/auth": "disabled",
        "example.com/plugins": "search",
        "example.com/policy": "gold",
        "example.com/code-snippet": "curl h.com",
        "example.com/access-control-allow-origin": "*",
    }
    balanced = {"service.beta.kubernetes.io/load-balancer-source-ranges": "192.0.2.0/24"}
    site = ingress("web", ("h.com", "Prefix", "/", "a:80"), annotations=unrelated)
    view = view_of(settings(), site, {**A, "metadata": {**A["metadata"], "annotations": balanced}})
    assert serve(view).ask(HTTP, "h.com").status == 200
    assert not reported(view) and not routing.ingress_routes(view).ignored


@pytest.mark.parametrize(
    ("name", "fix"),
    [("allow-list", "allowlist-source-range"), ("sso", "allowlist-source-range, auth-secret or auth-url")],
)
def test_restriction_of_an_unknown_controller_is_reported_with_its_replacement(name, fix):
    site = ingress("web", ("h.com", "Prefix", "/", "a:80"), annotations={f"example.com/{name}": "192.0.2.1"})
    cause = reported(view_of(settings(), site, A))["ingress shop/web"]
    assert f"annotation example.com/{name} cannot be enforced" in cause and NGINX + fix in cause


@pytest.mark.parametrize(("namespace", "status"), [("shop", 503), ("other", 200)])
def test_server_snippet_closes_the_whole_host_only_for_its_owner(serve, namespace, status):
    snippet = web({"server-snippet": "location /admin { deny all; }"}, "/mine", name="snippet", minute=1)
    proxy = serve(
        view_of(web({}, "/admin"), of(namespace, snippet), ingress("rest", defaultBackend=backend("a:80")), A)
    )
    assert [proxy.ask(HTTP, "h.com", path).status for path in ("/admin", "/else", "/mine")] == [status, status, 503]


def test_restricted_path_with_an_unsupported_regex_is_not_left_to_an_open_path(serve):
    guarded = web({"use-regex": "true", "whitelist-source-range": "192.0.2.1"}, "/admins?(?<!x)", name="admin")
    proxy = serve(view_of(web({}), guarded, A))
    assert [proxy.ask(HTTP, "h.com", path).status for path in ("/ADMIN", "/admins/x", "/shop")] == [503, 503, 200]


def test_restricted_regex_path_applies_if_another_ingress_enables_regexes_for_the_host(asking):
    guarded = web({"whitelist-source-range": "192.0.2.1"}, "/.*/admin", name="admin", ingressClassName="nginx")
    ask = asking(web({"use-regex": "true"}), guarded)
    assert [ask(path).status for path in ("/shop/admin", "/shop")] == [403, 200]


@pytest.mark.parametrize(
    ("guard", "statuses"), [({}, [200, 404]), ({"haproxy.org/deny-list": "192.0.2.1"}, [503, 503])]
)
def test_regexes_over_the_limit_are_reported_and_close_the_host_if_restricted(serve, guard, statuses):
    paths = [f"/{number}/" + "x" * 400 for number in range(1000)]
    rules = [("h.com", "ImplementationSpecific", path, "a:80") for path in paths]
    view = view_of(settings(), ingress("web", *rules, annotations={f"{NGINX}use-regex": "true", **guard}), A)
    assert [serve(view).ask(HTTP, "h.com", path).status for path in (paths[0], paths[-1])] == statuses
    assert "exceed the limit of 16384 characters" in reported(view)["ingress shop/web"]


def test_restriction_on_a_service_closes_its_routes(serve):
    guarded = {**B, "metadata": {**B["metadata"], "annotations": {"haproxy.org/allow-list": "192.0.2.1"}}}
    view = view_of(settings(), web({}, target="b:80"), guarded)
    assert serve(view).ask(HTTP, "h.com").status == 503 and "service shop/b" in reported(view)["ingress shop/web"]
