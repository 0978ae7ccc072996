"""Tests of the trash and of restoring a lost host in the dashboard."""

from __future__ import annotations

import re

import pytest
from playwright.sync_api import expect

from tests.cluster.api import until
from tests.cluster.dashboard.workload_pages import button, row
from tests.cluster.manifests import container, deployment
from tests.cluster.space import space
from tests.cluster.volumes.objects import claim, ended, inside, mount, of_claim, runs, secret, user

pytestmark = pytest.mark.slow

_LONG_NAME = "attachments-of-the-customer-relationship-management-system"


def test_trash_restores_the_chosen_claim_and_purges_another(cluster, visit):
    def trash():
        items = cluster.api.get("/orchestr8/v1/trash")["items"]
        return [each["entry"]["origin"]["claim"] for each in items if each["entry"]["origin"]["namespace"] == here.name]

    def fill_and_delete(name, text):
        count = len(trash())
        here.create(claim(name), user("writer", name))
        runs(here, "writer")
        inside(cluster, here, "writer", f"echo {text} > /data/file")
        ended(here, "writer")
        here.delete("PersistentVolumeClaim", name)
        until("the data is in the trash", lambda: len(trash()), holds=(count + 1).__eq__, seconds=90)

    with space(cluster.api, "bin") as here:
        for name, text in (("notes", "first"), ("notes", "second"), (_LONG_NAME, "unwanted")):
            fill_and_delete(name, text)
        tab = visit("admin", "storage?namespace=bin")
        dialog = tab.page.get_by_role("dialog")
        button(row(tab, "Trash", _LONG_NAME), "Purge").click()
        expect(dialog).to_contain_text("It has no backup.")
        button(dialog, "Purge").click()
        expect(dialog.locator(".field-error")).to_contain_text("Nothing was changed")
        tab.check_accessibility()
        tab.screenshot("trash-purge")
        assert _LONG_NAME in trash()
        dialog.get_by_label("to confirm").fill(_LONG_NAME)
        button(dialog, "Purge").click()
        expect(dialog).to_have_count(0)
        assert trash() == ["notes", "notes"]

        button(row(tab, "Trash", "bin/notes").first, "Restore").click()  # the older entry
        button(dialog, "Restore").click()
        expect(dialog).to_have_count(0)
        here.create(user("reader", "notes"))
        runs(here, "reader")
        assert inside(cluster, here, "reader", "cat /data/file") == "first"


def test_lost_host_is_restored_after_its_plan(cluster, visit, garage):
    with space(cluster.api, "diary") as here:
        main = container(volumeMounts=[mount("pages", "/data")])
        here.create(secret("keys", **garage.credentials), claim("pages"))
        here.create(deployment("pages", replicas=1, containers=[main], volumes=[of_claim("pages")]))
        (pod,) = here.live_pods("pages", 1, seconds=120)
        lost = pod["spec"]["nodeName"]
        inside(cluster, here, pod["metadata"]["name"], "echo saved > /data/file")
        cluster.cli("backup", "target", "set", garage.address, "--secret=keys", "-n", here.name)
        try:
            cluster.cli("volume", "backup", "pages", "-n", here.name, timeout_seconds=180)
            tab = visit("admin", f"nodes/{lost}")
            dialog, restore = tab.page.get_by_role("dialog"), button(tab.page, "Restore on other nodes")
            expect(restore).to_be_hidden()
            cluster.lab[lost].power_off()
            until(
                "the host no longer answers",
                lambda: cluster.cli("node", "restore", lost, "--dry-run", check=False),
                holds=lambda text: "has been unreachable" in text,
                seconds=120,
                step=2,
            )
            restore.click()
            expect(dialog).to_contain_text(re.compile(r"Claim pages is restored on w\d as of .* loses up to \d+"))
            tab.check_accessibility()
            tab.screenshot("node-restore")
            dialog.get_by_label("is off").check()
            button(dialog, "Restore").click()
            expect(row(tab, "Operations", "NodeRestore")).to_be_attached()
            tab.page.reload()
            expect(row(tab, "Operations", "NodeRestore")).to_contain_text("Succeeded", timeout=240_000)
            tab.screenshot("node-restored")
            (pod,) = here.live_pods("pages", 1, seconds=120)
            assert pod["spec"]["nodeName"] != lost
            assert inside(cluster, here, pod["metadata"]["name"], "cat /data/file") == "saved"
        finally:
            cluster.repair()
            cluster.cli("backup", "target", "remove")
