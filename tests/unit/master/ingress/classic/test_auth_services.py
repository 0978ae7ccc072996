"""Tests of where an auth-url may lead, and of the errors for bad forward authentication annotations."""

from __future__ import annotations

import pytest

from orchestr8.api import kinds
from orchestr8.master.ingress.classic import controller, routing
from orchestr8.master.ingress.classic.auth_services import SHARED
from orchestr8.master.status.problems.proxies import ingress_problems
from orchestr8.store.command import Key
from orchestr8.store.state import State
from orchestr8.store.view import Change
from tests.support.ingress.classic.annotated import A, web
from tests.support.ingress.classic.auth_service import URL, auth_objects, published
from tests.support.ingress.classic.objects import node, put, service, settings, view_of
from tests.support.ingress.classic.other_namespaces import of, plain_host

SSO, OWN_SSO = auth_objects("10.96.0.9"), auth_objects("10.96.0.8", namespace="shop")
THIEF = auth_objects("10.96.0.66", namespace="thief")
POLICY = {"kind": "NetworkPolicy", "metadata": {"name": "deny", "namespace": "login"}, "spec": {"podSelector": {}}}
SAME_HOST = web({"auth-url": "https://$host/oauth2/auth"}, "/app")


def auth_backend(view):
    (found,) = (rule.auth_backend for rule in plain_host(view, "h.com").rules if rule.access.forward_auth)
    return found


def closed_because(*objects):
    view = view_of(A, *objects)
    (problem,) = routing.ingress_routes(view).problems["shop/web"]
    (rule,) = (each for each in plain_host(view, "h.com").rules if each.backends[0].problem == problem)
    assert not rule.backends[0].addresses and rule.auth_backend is None
    return problem


@pytest.mark.parametrize(
    ("name", "value", "advice"),
    [
        ("auth-url", "sso/verify", "must be a URL"),
        ("auth-url", "http://jo:secret@sso.login.svc/", "must be a URL"),
        ("auth-url", "http://$http_x_target/", "must be a URL"),
        ("auth-url", "http://[::1]/", "must be a URL"),
        ("auth-url", "http://sso.login.svc:99999/", "must be a URL"),
        ("auth-url", "http://sso.login.svc:81/", "has no port 81"),
        ("auth-url", "http://gone.login.svc/", "login/gone does not exist"),
        ("auth-url", "https://kubernetes.default.svc/", "API cannot be"),
        ("auth-url", "https://sso.example/", "spec.ingress.externalNames"),
        ("auth-url", f"{URL}?a=$pid", "not a supported variable"),
        ("auth-signin", "login.com", "must be a URL"),
        ("auth-signin", "https://login.com/$pid", "not a supported variable"),
        ("auth-method", "DELETE", "GET or HEAD or POST"),
        ("auth-response-headers", "Remote-User Remote-Name", "not a valid header name"),
        ("auth-response-headers", "Content-Length", "cannot be changed"),
        ("auth-response-headers", ",".join(f"h{n}" for n in range(33)), "limit of 32"),
        ("auth-snippet", "proxy_set_header a b;\nreturn 200;", "line 2"),
        ("auth-proxy-set-headers", "login/extra", "in the namespace shop"),
        ("configuration-snippet", "access_by_lua_block { ngx.exit(403) }", "may restrict access"),
        ("ssl-passthrough", "true", "cannot require a login"),
    ],
)
def test_bad_annotation_closes_the_ingress_and_names_the_fix(name, value, advice):
    problem = closed_because(web({"auth-url": URL, name: value}), *SSO)
    assert f"/{name} cannot be enforced" in problem and advice in problem and "secret" not in problem


@pytest.mark.parametrize("host", ["127.0.0.1", "127.1", "2130706433", "localhost", "169.254.1.1", "10.0.0.1", "w1"])
def test_local_addresses_are_refused_even_if_listed(host):
    direct, listed = web({"auth-url": f"http://{host}/"}), [settings(externalNames=[host]), node("w1", "10.0.0.1")]
    assert "does not allow it" in closed_because(direct)
    assert "own hosts" in closed_because(direct, *listed)
    alias = of("login", service("sso", "", type="ExternalName", externalName=host))
    assert "own hosts" in closed_because(web({"auth-url": URL}), alias, *listed)


def test_another_namespace_cannot_take_over_the_auth_url():
    theirs = [of("thief", published("/oauth2/auth")), *THIEF]
    assert auth_backend(view_of(SAME_HOST, A, published(), *OWN_SSO, *theirs)).addresses == (("10.96.0.8", 80),)
    assert "no Ingress in namespace shop has a path" in closed_because(SAME_HOST, *theirs)
    outside = [web({"auth-url": "https://sso.example/"}), settings(externalNames=["sso.example"])]
    view = view_of(*outside, A, of("thief", published("/", host="sso.example")), *THIEF)
    assert auth_backend(view).external == ("sso.example", 443)


def test_auth_url_never_leads_to_the_application_or_around_a_restriction():
    assert "has a path for h.com/oauth2/auth" in closed_because(SAME_HOST, web({}, name="public"))
    restricted = published(annotations={"allowlist-source-range": "192.0.2.1"})
    assert "with an access restriction" in closed_because(SAME_HOST, restricted, *OWN_SSO)


def test_namespace_with_network_policies_must_share_its_service():
    assert f"annotate service sso -n login {SHARED}=true" in closed_because(web({"auth-url": URL}), *SSO, POLICY)
    shared = {**SSO[0], "metadata": {**SSO[0]["metadata"], "annotations": {SHARED: "true"}}}
    assert auth_backend(view_of(web({"auth-url": URL}), A, shared, POLICY)).addresses


def test_edits_to_the_auth_hosts_ingress_and_pods_take_effect():
    state = State(kinds.LEVEL)
    portal = of("login", published("/", host="login.com"))
    put(state, settings(), web({"auth-url": "https://Login.com/verify"}), A, portal, SSO[0])
    (problem,) = ingress_problems(state.view())
    assert (problem.hurts, problem.summary) == ("ingress shop/web", "the auth service login/sso has no ready pods")
    put(state, SSO[1])
    assert ingress_problems(state.view()) == []
    put(state, *auth_objects("10.96.0.7", name="new"), of("login", published("/", host="login.com", target="new:80")))
    assert auth_backend(state.view()).addresses == (("10.96.0.7", 80),)


@pytest.mark.parametrize("changed", [*SSO, POLICY, of("shop", {"kind": "ConfigMap", "metadata": {"name": "extra"}})])
def test_only_referenced_objects_wake_the_controller(changed):
    def wakes(annotations):
        view, meta = view_of(web(annotations), changed), changed["metadata"]
        key = Key(changed["kind"], meta["namespace"], meta["name"])
        return bool(list(controller.affected(Change(1, key, None, view.stored(*key)), view)))

    assert wakes({"auth-url": URL, "auth-proxy-set-headers": "extra"}) and not wakes({})
