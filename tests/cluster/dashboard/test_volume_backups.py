"""Tests of backing up and restoring a volume in the dashboard, with a real S3 server."""

from __future__ import annotations

import re

import pytest
from playwright.sync_api import expect

from tests.cluster.api import until
from tests.cluster.dashboard.workload_pages import button, check_commands, row
from tests.cluster.manifests import container, deployment
from tests.cluster.space import space
from tests.cluster.volumes.objects import claim, ended, inside, mount, of_claim, runs, secret, user, volume_of
from tests.support.cli.pages import parsed

PAGE = "workloads/ledger/deployment/books"


def _run_in_books(cluster, here, script):
    (pod,) = here.live_pods("books", 1, seconds=120)
    return inside(cluster, here, pod["metadata"]["name"], script)


def _open_restore_dialog(tab, table_row):
    button(table_row, "Restore").click()
    dialog = tab.page.get_by_role("dialog")
    expect(dialog).to_contain_text(re.compile(r"moved to the trash.\s*These pods will restart: books-"), timeout=90_000)
    return dialog


def _confirm_restore(dialog):
    parsed(dialog.locator(".command code").inner_text())
    dialog.get_by_label('Type "books" to confirm').fill("books")
    button(dialog, "Replace data").click()
    expect(dialog).to_have_count(0, timeout=180_000)


def _back_up_and_restore(cluster, here, tab):
    _run_in_books(cluster, here, "echo balanced > /data/total")
    tab.go(PAGE)
    volume = row(tab, "Volumes", "Claim books")
    button(volume, "Back up").click()
    expect(volume).to_contain_text(re.compile("/data.*of 16MiUp to date.*ago"), timeout=180_000)
    _run_in_books(cluster, here, "echo damaged > /data/total")

    dialog = _open_restore_dialog(tab, volume)
    button(dialog, "Replace data").click()
    expect(dialog.get_by_role("alert")).to_have_text('Nothing was changed. Type "books" to confirm.')
    tab.check_accessibility()
    assert _run_in_books(cluster, here, "cat /data/total") == "damaged"
    _confirm_restore(dialog)
    assert _run_in_books(cluster, here, "cat /data/total") == "balanced"


@pytest.mark.slow
def test_volume_is_backed_up_restored_and_recovered_from_the_trash(cluster, visit, garage):
    with space(cluster.api, "ledger") as here:
        here.create(secret("keys", **garage.credentials), claim("books"), claim("drafts"))
        main = container(volumeMounts=[mount("books", "/data")])
        here.create(deployment("books", replicas=1, containers=[main], volumes=[of_claim("books")]))
        here.create(user("drafts", "drafts"))
        here.live_pods("books", 1)
        runs(here, "drafts")
        drafts = volume_of(here, "drafts")["metadata"]["name"]
        ended(here, "drafts")
        here.delete("PersistentVolumeClaim", "drafts")
        tab = visit("admin", "problems")
        tiles = tab.page.locator(".tiles")
        expect(tiles).to_contain_text(re.compile("Cluster state backup.*Volume backupsnot set up"))

        cluster.cli("backup", "target", "set", garage.address, "--secret=keys", "-n", here.name)
        try:
            _back_up_and_restore(cluster, here, tab)
            viewer = visit("viewer", PAGE).page
            expect(viewer.locator('button[data-denied*="administrator"]', has_text="Restore")).to_be_attached()
            expect(button(viewer, "Restore")).to_have_count(0)
            tab.go("problems")
            expect(tiles).to_contain_text(re.compile("Volume backups[1-9]"))
            until(
                "the deleted volume is gone",
                lambda: cluster.kubectl("get", "pv"),
                holds=lambda it: drafts not in it,
                seconds=60,
            )
            tab.go("storage?namespace=ledger")
            expect(row(tab, "Backups", "ledger/books")).to_contain_text(
                re.compile("localUp to date.*snapshot.*Restore"), timeout=90_000
            )
            expect(row(tab, "Trash", "ledger/drafts")).to_contain_text(
                re.compile("deleted.*RestorePurge"), timeout=90_000
            )
            expect(row(tab, "Operations", re.compile("^restore-books-"))).to_contain_text("Succeeded")
            check_commands(tab, "storage?namespace=ledger")
            tab.check_accessibility()
            _confirm_restore(_open_restore_dialog(tab, row(tab, "Trash", "ledger/books")))
            assert _run_in_books(cluster, here, "cat /data/total") == "damaged"
        finally:
            cluster.cli("backup", "target", "remove")
