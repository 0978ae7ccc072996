"""Tests of the Timeline, History and Audit pages."""

import pytest
from playwright.sync_api import expect

from tests.cluster.api import until
from tests.cluster.dashboard.browser import HOSTILE, HOSTILE_SHOWN
from tests.cluster.dashboard.workload_pages import expect_refused
from tests.cluster.manifests import config_map

MERGE = "application/merge-patch+json"


def test_member_reverts_a_change_and_restores_a_deleted_object(shop, visit):
    shop.create(config_map("history-menu", soup="leek"))
    tab = visit("member", "history/shop/configmap/history-menu")
    page, dialog = tab.page, tab.page.get_by_role("dialog")
    newest = page.locator("ol.timeline > li").first
    expect(newest).to_contain_text("Created")

    shop.patch("ConfigMap", "history-menu", {"data": {"soup": HOSTILE}})
    expect(newest).to_contain_text(f"data.soup: leek → {HOSTILE_SHOWN}")
    expect(newest).to_contain_text("by kubernetes-admin")
    newest.get_by_role("button", name="Diff").click()
    expect(dialog.locator(".removed")).to_have_text("-   soup: leek")
    dialog.get_by_role("button", name="Close").click()

    newest.get_by_role("button", name="Revert").click()
    expect(dialog.locator(".added")).to_have_text("+   soup: leek")
    tab.check_accessibility()
    shop.patch("ConfigMap", "history-menu", {"data": {"bread": "rye"}})
    dialog.get_by_role("button", name="Revert").click()
    expect(dialog.get_by_role("alert")).to_contain_text("has changed since the diff was shown")
    dialog.get_by_role("button", name="Cancel").click()
    page.get_by_role("listitem").filter(has_text="leek →").get_by_role("button", name="Revert").click()
    dialog.get_by_role("button", name="Revert").click()
    expect(newest).to_contain_text("by member")
    assert shop.get("ConfigMap", "history-menu")["data"] == {"soup": "leek"}

    shop.delete("ConfigMap", "history-menu")
    tab.go("timeline")
    page.get_by_role("button", name="Deletions").click()
    expect(newest).to_contain_text("configmap history-menu")
    newest.get_by_role("button", name="Restore").click()
    dialog.get_by_role("button", name="Restore").click()
    expect(page.get_by_role("status")).to_contain_text("Restored configmap history-menu.")
    assert shop.get("ConfigMap", "history-menu")["data"] == {"soup": "leek"}
    assert page.locator("main img").count() == 0

    tab.go("timeline/-/node/w1")
    expect(page.locator("main")).to_contain_text("permission to get nodes")
    tab.go("audit")
    expect(page.locator("main")).to_contain_text("Your role does not include this page")


def test_a_viewer_reads_the_timeline_without_secrets_and_cannot_revert(shop, visit):
    shop.create(config_map("history-sign", text="0"), {"kind": "Secret", "metadata": {"name": "history-key"}})
    for number in range(1, 52):
        shop.patch("ConfigMap", "history-sign", {"data": {"text": str(number)}})
    shop.create({"kind": "Secret", "metadata": {"name": "history-newest"}})
    about = {"kind": "ConfigMap", "namespace": shop.name, "name": "history-sign"}
    event = {"involvedObject": about, "type": "Warning", "reason": HOSTILE, "message": HOSTILE}
    shop.create({"kind": "Event", "metadata": {"name": "history-event"}, **event})
    tab = visit("viewer", "timeline")
    page = tab.page
    expect(page.locator("main")).to_contain_text(HOSTILE_SHOWN)
    expect(page.locator("main")).not_to_contain_text("history-newest")

    page.get_by_role("link", name="configmap history-sign").first.click()
    expect(page.get_by_role("heading", level=1)).to_have_text("Timeline of history-sign")
    expect(page.locator("ol.timeline > li")).to_have_count(50)
    expect_refused(tab, page.get_by_role("button", name="Revert"), "update configmaps")
    page.get_by_role("button", name="Show older").click()
    expect(page.locator("ol.timeline > li")).to_have_count(53)
    page.get_by_role("button", name="Warnings").click()
    expect(page.locator("ol.timeline > li")).to_have_count(1)
    tab.check_accessibility()
    tab.go("audit")
    expect(page.locator("main")).to_contain_text("Your role does not include this page")


@pytest.mark.three_masters
def test_admin_searches_the_audit_log_and_restores_a_namespace(cluster, shop, visit):
    namespace = "/api/v1/namespaces/history-gone"
    cluster.api.request("POST", "/api/v1/namespaces", {"metadata": {"name": "history-gone"}})
    roles = "/apis/rbac.authorization.k8s.io/v1/namespaces/history-gone/roles"
    name = HOSTILE.replace("/", "")
    cluster.api.request("POST", roles, {"metadata": {"name": name}})
    for host in cluster.masters:
        for _ in range(17):
            cluster.api.at(host.ip).request("PATCH", namespace, {}, media_type=MERGE)
    cluster.api.request("DELETE", namespace)

    tab = visit("admin", "audit?resource=roles&verb=create")
    page, dialog, rows = tab.page, tab.page.get_by_role("dialog"), tab.page.locator("tbody tr")
    expect(rows.first).to_contain_text(HOSTILE_SHOWN.replace("/", ""))
    tab.check_accessibility()
    page.get_by_label("Resource").fill("namespaces")
    page.get_by_label("Name", exact=True).fill("history-gone")
    page.get_by_label("Verb").select_option("patch")
    page.get_by_role("button", name="Search", exact=True).click()
    expect(rows).to_have_count(50)
    expect(page.locator(".page-command")).to_contain_text("orchestr8 audit namespaces/history-gone --verb patch")
    page.get_by_role("button", name="Search older").click()
    expect(rows).to_have_count(51)
    for host in cluster.masters:
        expect(rows.filter(has_text=f"via {host.name}")).to_have_count(17)

    rows.first.get_by_role("link").click()
    until(
        "the namespace is gone",
        lambda: str(cluster.api.items("/api/v1/namespaces")),
        holds=lambda text: "history-gone" not in text,
        seconds=60,
    )
    page.get_by_role("button", name="Restore").click()
    dialog.get_by_text("create role").click()
    expect(dialog).to_contain_text("kind: Role")
    dialog.get_by_role("button", name="Restore").click()
    expect(page.get_by_role("status")).to_contain_text("Restored namespace history-gone.")
    assert [each["metadata"]["name"] for each in cluster.api.items(roles)] == [name]
    cluster.api.request("DELETE", namespace)
