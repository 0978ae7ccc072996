"""Tests of the Databases page. The servers themselves are tested in tests/cluster/data/."""

from __future__ import annotations

from playwright.sync_api import expect

from tests.cluster.api import until
from tests.cluster.manifests import container


def button(within, name):
    return within.get_by_role("button", name=name, exact=True)


def test_member_creates_and_deletes_a_database(cluster, shop, visit):
    def objects():
        kinds = ("Deployment", "Service", "PersistentVolumeClaim", "Secret", "NetworkPolicy")
        found = (each["metadata"] for kind in kinds for each in shop.objects(kind))
        return sorted(each["name"] for each in found if each.get("labels", {}).get("orchestr8.io/database") == "orders")

    def delete(row):
        button(row, "Delete").click()
        button(dialog, "Delete").click()
        until("the database's objects are gone", objects, holds=[].__eq__, seconds=120)
        expect(row).to_have_count(0)

    page = visit("member", "databases?namespace=shop").page
    dialog = page.get_by_role("dialog")
    expect(page.get_by_text("Databases are not backed up")).to_be_visible()
    button(page, "Create database").click()
    dialog.get_by_label("Name", exact=True).fill("Orders")
    button(dialog, "Create").click()
    expect(dialog.locator("[name=name]")).to_have_attribute("aria-invalid", "true")
    dialog.locator("[name=name]").fill("orders")
    dialog.get_by_label("Version").fill("17")
    dialog.get_by_label("Image").fill(container("")["image"])
    button(dialog, "Create").click()
    expect(dialog.get_by_role("alert")).to_contain_text("keeps crashing", timeout=180_000)  # the image has no server
    button(dialog, "Cancel").click()
    row = page.get_by_role("row").filter(has_text="orders-postgres17")
    expect(row).to_contain_text("PostgreSQL")
    assert objects() == [*4 * ["orders"], "orders-postgres17"]

    button(row, "Upgrade").click()
    button(dialog, "Upgrade").click()
    expect(dialog).to_contain_text("the database is not ready")
    button(dialog, "Cancel").click()

    delete(row)

    for engine in ("MariaDB", "Valkey"):
        button(page, "Create database").click()
        dialog.get_by_label("Engine").select_option(label=engine)
        dialog.get_by_label("Name", exact=True).fill("orders")
        dialog.get_by_label("Image").fill(container("")["image"])
        button(dialog, "Create").click()
        row = page.get_by_role("row").filter(has_text=f"orders-{engine.lower()}")
        expect(row).to_contain_text(engine)
        button(dialog, "Cancel").click()
        cluster.cli("rollout", "cancel", "deploy/orders", "-n", shop.name, check=False)  # it may have failed by now
        expect(button(row, "Upgrade")).to_have_count(0)
        assert objects() == [*4 * ["orders"], f"orders-{engine.lower()}"]
        delete(row)
