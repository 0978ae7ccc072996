"""Tests of the Network and Storage pages, with a server, its claim, a client and a NetworkPolicy."""

from __future__ import annotations

import base64
import re

import msgspec
import pytest
from playwright.sync_api import expect

from orchestr8.master.ingress.gateway import installation
from tests.cluster import manifests
from tests.cluster.api import until
from tests.cluster.dashboard.browser import HOSTILE, HOSTILE_SHOWN
from tests.cluster.dashboard.workload_pages import button, check_commands, expect_refused, fact, open_tab, row
from tests.support.apiserver.local_api import AUTHORITY
from tests.support.ingress.gateway.manifests import GROUP, backend, gateway, route, rule

ROLES = "/apis/rbac.authorization.k8s.io/v1/clusterroles"
DEFINITIONS = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions"


def _named(kind, name, **fields):
    return {"kind": kind, "metadata": {"name": name}, **fields}


def _claim(name, **spec):
    resources = {"requests": {"storage": "10Mi"}}
    return _named(
        "PersistentVolumeClaim", name, spec={"accessModes": ["ReadWriteOnce"], "resources": resources, **spec}
    )


@pytest.fixture(scope="module")
def till(shop):
    """Create the objects once per module, and yield the server's node."""
    service = manifests.service("till")
    service["metadata"]["annotations"] = {"note": HOSTILE}
    backend = {"service": {"name": "till", "port": {"number": 80}}}
    rule = {"host": "till.example", "http": {"paths": [{"path": "/pay", "pathType": "Prefix", "backend": backend}]}}
    tls = [{"hosts": ["till.example"], "secretName": "till"}, {"hosts": ["old.example"], "secretName": "none"}]
    allowed = {"from": [{"podSelector": {"matchLabels": {"app": "cashier"}}}], "ports": [{"port": 8080}]}
    objects = (
        _claim("till-data", storageClassName="local"),
        _claim("till-spare", storageClassName="gold"),
        manifests.pod("till", volumes=[{"name": "data", "persistentVolumeClaim": {"claimName": "till-data"}}]),
        manifests.pod("cashier"),
        service,
        manifests.service("till-closed"),
        _named("Secret", "till", data={"tls.crt": base64.b64encode(AUTHORITY.certificate_pem).decode()}),
        _named("Ingress", "till", spec={"ingressClassName": "elsewhere", "rules": [rule], "tls": tls}),
        _named("NetworkPolicy", "till", spec={"podSelector": {"matchLabels": {"app": "till"}}, "ingress": [allowed]}),
        _named("NetworkPolicy", "cashier", spec={"podSelector": {"matchLabels": {"app": "cashier"}}}),
    )
    shop.create(*objects)
    shop.live_pods("cashier", 1)
    yield shop.live_pods("till", 1)[0]["spec"]["nodeName"]
    for each in objects:
        shop.delete(each["kind"], each["metadata"]["name"])


def _try_edit(tab, who, control, kind):
    if who == "viewer":
        expect_refused(tab, control, "update")
    else:
        control.click()
        expect(tab.page.get_by_role("dialog").get_by_role("textbox")).to_have_value(re.compile(f"kind: {kind}"))
        tab.page.keyboard.press("Escape")


@pytest.mark.parametrize("who", ["admin", "member", "viewer"])
def test_services_ingresses_peers_and_claims(cluster, till, visit, who):
    def check_accessibility_as_admin():
        if who == "admin":
            tab.check_accessibility()

    tab = visit(who, "network?namespace=shop")
    expect(row(tab, "Services", "till-closed")).to_contain_text("No endpoints")
    expect(row(tab, "Services", "1 of 1 ready")).to_contain_text(["TCP 80 → 8080"])
    expect(tab.page.get_by_role("tab", name="Gateways")).to_have_count(0)
    check_accessibility_as_admin()
    open_tab(tab, "Ingresses")
    expect(row(tab, "Ingresses", "till.example/pay to till:80")).to_contain_text(
        re.compile("valid for.*no certificate")
    )
    expect(tab.page.get_by_role("link", name="till.example/pay")).to_have_attribute("href", "https://till.example/pay")
    _try_edit(tab, who, button(row(tab, "Ingresses", "till.example"), "Edit"), "Ingress")
    check_accessibility_as_admin()

    open_tab(tab, "Connectivity").get_by_label("Pod", exact=True).select_option("shop/till")
    expect(row(tab, "Incoming connections", "shop/cashier")).to_contain_text("TCP 8080")
    expect(row(tab, "Outgoing connections", "shop/cashier")).to_contain_text("blocked by the receiver")
    expect(tab.page.get_by_text("Only namespaces whose")).to_have_count(int(who == "member"))
    check_commands(tab, "network?namespace=shop")
    check_accessibility_as_admin()

    tab.go("network/shop/till")
    expect(row(tab, "Endpoints", "till")).to_contain_text(re.compile(f"Ready.*TCP 8080{till}"))
    expect(fact(tab, "Annotations")).to_have_text(f"note={HOSTILE_SHOWN}")
    check_commands(tab, "network/shop/till")
    _try_edit(tab, who, button(tab.page, "Edit"), "Service")

    tab.go("storage?namespace=shop")
    expect(row(tab, "Claims", "till-data")).to_contain_text(re.compile(f"Bound.*10Mi.*node {till}till"))
    expect(row(tab, "Claims", "till-spare")).to_contain_text(re.compile('Pending.*"gold"'))
    if who == "member":
        expect(tab.page.get_by_role("heading", name="Storage classes")).to_have_count(0)
    else:
        # The page reads the usage every 30 seconds, and a slow node may miss a read.
        expect(row(tab, "Claims", "till-data")).to_contain_text("B of 10Mi", timeout=90_000)
        expect(row(tab, "Volumes", "shop/till-data")).to_contain_text(f"node {till}/")
        expect(row(tab, "Storage classes", "local")).to_contain_text("default")
        expect(row(tab, "Backups", "shop/till-data")).to_contain_text(re.compile("local.*Not backed up"))
        expect(tab.page.get_by_role("heading", name="Trash")).to_have_count(int(who == "admin"))
    check_commands(tab, "storage?namespace=shop")
    _try_edit(tab, who, button(row(tab, "Claims", "till-data"), "Edit"), "PersistentVolumeClaim")
    check_accessibility_as_admin()


@pytest.fixture
def two_kinds_of_gateway_api(cluster, people):
    """Install only the Gateway and HTTPRoute CRDs. Gateway API stays disabled, so the test can write their status."""
    wanted = (f"gateways.{GROUP}", f"httproutes.{GROUP}")
    for each in installation.definitions():
        if each.metadata.name in wanted:
            cluster.api.request("POST", DEFINITIONS, msgspec.to_builtins(each))
    cluster.cli("wait", "--for=condition=Established", *(f"crd/{name}" for name in wanted))
    roles = {f"gateways-tab-{number}": msgspec.to_builtins(each) for number, each in enumerate(installation._ROLES)}
    for name, role in roles.items():
        cluster.api.request("POST", ROLES, {**role, "metadata": {**role["metadata"], "name": name}})
    root = f"/apis/{GROUP}/v1/namespaces/shop"
    for who in ("member", "viewer"):
        until(f"{who} may list Gateways", lambda who=who: people[who].get(f"{root}/gateways"), holds=bool)
    yield root
    for name in roles:
        cluster.api.request("DELETE", f"{ROLES}/{name}")
    cluster.cli("delete", "crd", *wanted)


def test_gateways_tab_appears_when_its_kinds_are_served(cluster, till, visit, two_kinds_of_gateway_api):
    root = two_kinds_of_gateway_api
    main = gateway(name="shop/main")
    secure = {"name": "https", "protocol": "HTTPS", "port": 443, "tls": {"certificateRefs": [{"name": "till"}]}}
    main["spec"]["listeners"] = [*main["spec"]["listeners"], secure]
    cluster.api.request("POST", f"{root}/gateways", main)
    tab = visit("admin", "network?namespace=shop&tab=gateways")
    expect(row(tab, "Gateways", "main")).to_contain_text(re.compile("Pending.*http: HTTP 80.*valid for.*Secret till"))

    shared = rule([backend("till", weight=3), backend("next")], "/pay")
    created = cluster.api.request("POST", f"{root}/httproutes", route(shared, name="shop/pay", parents=["main"]))
    expect(row(tab, "Routes", "pay")).to_contain_text("/pay to till:8080 (75 %), next:8080 (25 %)")
    fault = {"type": "ResolvedRefs", "status": "False", "reason": "BackendNotFound", "message": ""}
    fault |= {"observedGeneration": 1, "lastTransitionTime": created["metadata"]["creationTimestamp"]}
    parent = {"parentRef": {"name": "main"}, "controllerName": "example.com/other", "conditions": [fault]}
    cluster.api.request("PUT", f"{root}/httproutes/pay/status", {**created, "status": {"parents": [parent]}})
    expect(row(tab, "Routes", "pay")).to_contain_text("BackendNotFound")
    tab.check_accessibility()
    _try_edit(tab, "admin", button(row(tab, "Routes", "pay"), "Edit"), "HTTPRoute")
    for who in ("member", "viewer"):
        tab = visit(who, "network?namespace=shop&tab=gateways")
        expect(row(tab, "Gateways", "main")).to_contain_text("valid for")
        _try_edit(tab, who, button(row(tab, "Routes", "pay"), "Edit"), "HTTPRoute")

    # Without a ReferenceGrant, a Gateway in another namespace reveals nothing about the Secret.
    secure["tls"] = {"certificateRefs": [{"name": "till", "namespace": "shop"}]}
    main["metadata"]["namespace"] = "default"
    cluster.api.request("POST", f"/apis/{GROUP}/v1/namespaces/default/gateways", main)
    assert cluster.api.get("/orchestr8/v1/gateway-certificates/default") == {"shop/till": None}


def test_cli_reports_the_same_peers(cluster, till):
    incoming, outgoing = cluster.cli("network", "reach", "svc/till", "-n", "shop").split("\nTO ")
    assert re.search(r"pod shop/cashier +1 +TCP 8080\n", incoming)
    assert re.search(r"pod shop/cashier +1 +blocked by ingress\n", outgoing)
