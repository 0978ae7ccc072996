"""The pages Network and Storage, on a server with a claim, a client, and a policy between them."""

from __future__ import annotations

import base64
import re

import pytest
from playwright.sync_api import expect

from tests.cluster import manifests
from tests.cluster.dashboard.browser import HOSTILE, HOSTILE_SHOWN
from tests.cluster.dashboard.workload_pages import button, check_commands, expect_refused, fact, open_tab, row
from tests.unit.master.apiserver.local_api import AUTHORITY


def _named(kind, name, **fields):
    return {"kind": kind, "metadata": {"name": name}, **fields}


def _claim(name, **spec):
    resources = {"requests": {"storage": "10Mi"}}
    return _named(
        "PersistentVolumeClaim", name, spec={"accessModes": ["ReadWriteOnce"], "resources": resources, **spec}
    )


@pytest.fixture(scope="module")
def till(shop):
    """Make everything once, and return the node of the server."""
    service = manifests.service("till")
    service["metadata"]["annotations"] = {"note": HOSTILE}
    backend = {"service": {"name": "till", "port": {"number": 80}}}
    rule = {"host": "till.example", "http": {"paths": [{"path": "/pay", "pathType": "Prefix", "backend": backend}]}}
    tls = [{"hosts": ["till.example"], "secretName": "till"}, {"hosts": ["old.example"], "secretName": "none"}]
    allowed = {"from": [{"podSelector": {"matchLabels": {"app": "cashier"}}}], "ports": [{"port": 8080}]}
    objects = (
        _claim("till-data"),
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
    def look():
        if who == "admin":
            tab.check_accessibility()

    tab = visit(who, "network?namespace=shop")
    expect(row(tab, "Services", "till-closed")).to_contain_text("No endpoints")
    expect(row(tab, "Services", "1 of 1 ready")).to_contain_text(["TCP 80 to 8080"])
    look()
    open_tab(tab, "Ingresses")
    expect(row(tab, "Ingresses", "till.example/pay to till:80")).to_contain_text(
        re.compile("valid for.*no certificate")
    )
    _try_edit(tab, who, button(row(tab, "Ingresses", "till.example"), "Edit"), "Ingress")
    look()

    open_tab(tab, "Who may talk to whom").get_by_label("Pod", exact=True).select_option("shop/till")
    expect(row(tab, "Who may connect to it", "shop/cashier")).to_contain_text("TCP 8080")
    expect(row(tab, "To whom it may connect", "shop/cashier")).to_contain_text("closed by the receiver")
    expect(tab.page.get_by_text("Only namespaces whose")).to_have_count(int(who == "member"))
    check_commands(tab, "network?namespace=shop")
    look()

    tab.go("network/shop/till")
    expect(row(tab, "Endpoints", "till")).to_contain_text(re.compile(f"Ready.*TCP 8080{till}"))
    expect(fact(tab, "Annotations")).to_have_text(f"note={HOSTILE_SHOWN}")
    check_commands(tab, "network/shop/till")
    _try_edit(tab, who, button(tab.page, "Edit"), "Service")

    tab.go("storage?namespace=shop")
    expect(row(tab, "Claims", "till-data")).to_contain_text(re.compile(f"Bound.*10Mi.*node {till}till"))
    expect(row(tab, "Claims", "till-spare")).to_contain_text(re.compile('Pending.*"gold"'))
    if who == "member":
        expect(tab.page.locator("main")).to_contain_text('cannot list resource "persistentvolumes"')
    else:
        expect(row(tab, "Claims", "till-data")).to_contain_text("B of 10Mi")
        expect(row(tab, "Volumes", "shop/till-data")).to_contain_text(f"node {till}/")
        expect(row(tab, "Storage classes", "local")).to_contain_text("default")
    check_commands(tab, "storage?namespace=shop")
    _try_edit(tab, who, button(row(tab, "Claims", "till-data"), "Edit"), "PersistentVolumeClaim")
    look()


def test_the_command_line_tells_the_same_peers(cluster, till):
    incoming, outgoing = cluster.cli("network", "reach", "svc/till", "-n", "shop").split("\nTO ")
    assert re.search(r"pod shop/cashier +1 +TCP 8080\n", incoming)
    assert re.search(r"pod shop/cashier +1 +closed by ingress\n", outgoing)
