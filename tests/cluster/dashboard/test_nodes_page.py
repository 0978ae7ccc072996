"""Tests of the Nodes page with real workers."""

from __future__ import annotations

import datetime as dt
import re

import pytest
from playwright.sync_api import expect

from tests.cluster.api import NODES
from tests.cluster.dashboard.browser import HOSTILE, HOSTILE_SHOWN
from tests.cluster.dashboard.workload_pages import expect_refused, fact
from tests.cluster.manifests import container, deployment, pod

ON_W2 = {"nodeSelector": {"kubernetes.io/hostname": "w2"}, "terminationGracePeriodSeconds": 0}
BUDGET = {
    "apiVersion": "policy/v1",
    "kind": "PodDisruptionBudget",
    "metadata": {"name": "nodes-held"},
    "spec": {"minAvailable": 1, "selector": {"matchLabels": {"app": "nodes-held"}}},
}


def button(tab, name):
    return tab.page.get_by_role("button", name=name, exact=True)


@pytest.mark.slow
def test_nodes_show_usage_and_can_be_cordoned_and_drained(cluster, shop, visit):
    shop.create(deployment("nodes-held", replicas=1, containers=[container()], **ON_W2), pod("nodes-alone", **ON_W2))
    shop.create(BUDGET)
    silent = {
        "metadata": {"name": "nodes-silent", "labels": {"node-role.kubernetes.io/edge": ""}},
        "status": {
            "nodeInfo": {"kubeletVersion": HOSTILE},
            "conditions": [{"type": "Ready", "status": "Unknown", "message": HOSTILE}],
        },
    }
    cluster.api.request("POST", NODES, {"apiVersion": "v1", "kind": "Node", **silent})
    try:
        _check_read_only_views(shop, visit)
        _drain(cluster, shop, visit)
    finally:
        cluster.api.request("DELETE", f"{NODES}/nodes-silent")
        cluster.cli("uncordon", "w2")
        shop.delete("Deployment", "nodes-held")


def _check_read_only_views(shop, visit):
    shop.live_pods("nodes-held", 1)
    shop.live_pods("nodes-alone", 1)
    tab = visit("viewer", "nodes")
    rows = tab.page.get_by_role("table", name="Nodes").get_by_role("row")
    expect(rows.filter(has_text="w2").locator(".use")).to_have_text([re.compile(r"^\d+ % of \d")] * 3)
    expect(rows.filter(has_text="w2").locator(".sparkline .line").first).to_have_attribute("d", re.compile("^M"))
    expect(rows.filter(has_text="nodes-silent").locator(".use, .status")).to_have_text(["Unknown", *["unknown"] * 3])
    expect(rows.filter(has_text="nodes-silent")).to_contain_text(HOSTILE_SHOWN)
    expect(rows.filter(has_text="nodes-silent").locator("[data-label=Roles]")).to_have_text("edge, worker")
    tile = tab.page.locator(".pod-grid li", has_text="w2")
    expect(tile).to_contain_text(re.compile(r"\d+ ready"))
    tab.check_accessibility()
    tile.locator(".cells").click(position={"x": 8, "y": 8})
    expect(tab.page).to_have_url(re.compile("#/pod/"))

    tab.go("nodes/nodes-silent")
    expect(tab.page.get_by_text(re.compile("Unknown: node nodes-silent is not connected"))).to_be_visible()
    expect(tab.page.locator(".graph strong")).to_have_text(["unknown"] * 3)
    expect(tab.page.locator(".problem", has_text="NodeNotReady")).to_be_visible()
    tab.go("nodes/w2")
    expect(fact(tab, "Roles")).to_have_text("worker")
    for name in ("Cordon", "Drain"):
        expect_refused(tab, button(tab, name), "patch nodes")
    expect_refused(tab, button(tab, "Edit"), "update nodes")
    button(tab, "1 hour").click()
    expect(tab.page.get_by_role("img", name=re.compile(r"^Memory: mean .*iB, peak"))).to_be_visible()
    tab.page.get_by_text("As a table").click()
    expect(tab.page.get_by_role("table", name="Usage over time")).to_contain_text("iB")

    tab = visit("member", "nodes")
    expect(tab.page.locator("main")).to_contain_text("Your role does not include this page")


def _drain(cluster, shop, visit):
    def is_cordoned():
        return cluster.api.get(f"{NODES}/w2")["spec"].get("unschedulable", False)

    tab = visit("admin", "nodes/w2")
    page, dialog = tab.page, tab.page.get_by_role("dialog")
    button(tab, "Edit").click()
    text = dialog.get_by_role("textbox")
    text.fill(text.input_value().replace("  labels:\n", "  labels:\n    edited: here\n", 1))
    button(tab, "Review").click()
    button(tab, "Save").click()
    expect(dialog).to_have_count(0)
    assert cluster.api.get(f"{NODES}/w2")["metadata"]["labels"]["edited"] == "here"
    cluster.cli("label", "node", "w2", "edited-")

    button(tab, "Cordon").click()
    expect(page.locator(".status", has_text="cordoned")).to_be_visible()
    assert is_cordoned()
    button(tab, "Uncordon").click()
    expect(button(tab, "Cordon")).to_be_visible()

    button(tab, "Drain").click()
    expect(dialog.get_by_role("link", name="What if")).to_have_attribute("href", "#/whatif?drain=w2")
    dialog.get_by_role("button", name="Drain").click()
    expect(dialog.get_by_role("alert")).to_contain_text(re.compile("Nothing was changed.*shop/nodes-alone", re.DOTALL))
    assert not is_cordoned()
    for box in dialog.get_by_role("checkbox", name="Also evict").all():
        box.check()
    dialog.get_by_role("button", name="Drain").click()
    blocked = page.locator(".draining li", has_text=re.compile("cannot evict pod shop/nodes-held.* yet: .*nodes-held"))
    expect(blocked).to_be_visible()
    expect(page.locator(".draining")).to_contain_text("pod/nodes-alone evicted")
    assert is_cordoned() and not shop.pods("nodes-alone")
    tab.check_accessibility()
    page.reload()  # the leader continues, and the page finds its drain again
    expect(blocked).to_be_visible()
    button(tab, "Stop draining").click()
    expect(page.get_by_text(re.compile("The drain has stopped: .* was cancelled"))).to_be_visible()

    shop.delete("PodDisruptionBudget", "nodes-held")
    button(tab, "Drain").click()
    for box in dialog.get_by_role("checkbox", name="Also evict").all():
        box.check()
    dialog.get_by_role("button", name="Drain").click()
    expect(page.get_by_text("The node is drained")).to_be_visible()
    expect(page.locator(".draining")).to_contain_text(re.compile(r"pod/nodes-held\S+ evicted"))
    button(tab, "Uncordon").click()
    expect(page.get_by_text("The node is drained")).to_have_count(0)
    assert not is_cordoned()


def test_nodes_page_shows_the_maintenance_window(cluster, visit):
    tab = visit("admin", "nodes")
    expect(tab.page.get_by_text("The window is off")).to_be_visible()
    closed_day = f"{dt.datetime.now(dt.UTC) + dt.timedelta(days=3):%a}"  # no test may reboot a host
    try:
        cluster.cli("cluster", "maintenance", "set", f"{closed_day} 3-5", "--timezone", "europe/berlin")
        tab.page.reload()
        expect(tab.page.get_by_text(f"{closed_day} 03:00-05:00 Europe/Berlin (opens {closed_day}")).to_be_visible()
        tab.check_accessibility()
    finally:
        cluster.cli("cluster", "maintenance", "off")
