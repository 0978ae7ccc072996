"""Tests of the volume backups and the trash on the Problems and Storage pages, with a real S3 server."""

from __future__ import annotations

import re

from playwright.sync_api import expect

from tests.cluster.api import until
from tests.cluster.dashboard.workload_pages import check_commands, row
from tests.cluster.space import space
from tests.cluster.volumes.objects import claim, ended, runs, secret, user, volume_of


def test_pages_show_backups_the_trash_and_restore_commands(cluster, visit, garage):
    with space(cluster.api, "ledger") as here:
        here.create(secret("keys", **garage.credentials), claim("books"), claim("drafts"))
        here.create(user("books", "books"), user("drafts", "drafts"))
        runs(here, "books")
        runs(here, "drafts")
        drafts = volume_of(here, "drafts")["metadata"]["name"]
        ended(here, "drafts")
        here.delete("PersistentVolumeClaim", "drafts")
        tab = visit("admin", "problems")
        tiles = tab.page.locator(".tiles")
        expect(tiles).to_contain_text(re.compile("Cluster state backup.*Volume backupsnot set up"))
        tab.screenshot("problems-without-target")

        cluster.cli("backup", "target", "set", garage.address, "--secret=keys", "-n", here.name)
        try:
            cluster.cli("volume", "backup", "books", "-n", here.name, timeout_seconds=180)
            expect(tiles).to_contain_text(re.compile("Volume backups[1-9]"))
            until(
                "the deleted volume is gone",
                lambda: cluster.kubectl("get", "pv"),
                holds=lambda it: drafts not in it,
                seconds=60,
            )
            tab.go("storage?namespace=ledger")
            restore = "orchestr8 volume restore books -n ledger --from latest"
            expect(row(tab, "Backups", "ledger/books")).to_contain_text(
                re.compile(f"localUp to date.*live copy.*{restore}"), timeout=90_000
            )
            expect(row(tab, "Trash", "ledger/drafts")).to_contain_text(
                re.compile("deleted.*orchestr8 revert pvc/drafts -n ledger"), timeout=90_000
            )
            check_commands(tab, "storage?namespace=ledger")
            tab.check_accessibility()
            tab.screenshot("storage-backups")
        finally:
            cluster.cli("backup", "target", "remove")
