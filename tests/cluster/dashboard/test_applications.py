"""Tests of the start page and of an application's page."""

from __future__ import annotations

import re

import pytest
import yaml
from playwright.sync_api import expect

from tests.cluster.dashboard import app_form as form
from tests.cluster.dashboard.people import MEMBER_BINDING
from tests.cluster.dashboard.workload_pages import button, expect_refused, fact, go_back, open_tab, row, submit
from tests.cluster.lab.registry import BUSYBOX, WEB, WEB2
from tests.cluster.manifests import FOR_EVER
from tests.cluster.space import space

RELEASE_MS = 180_000
DISK = r"[\d.]+ [KM]iB.*snapshots [\d.]+ [KM]iB"
SERVICE = f"""
  %s:
    image: {BUSYBOX}
    command: sh -c "echo $$WORD; {FOR_EVER}"
    environment: {{WORD: %s}}"""


def _container(here, name):
    return here.get("Deployment", name)["spec"]["template"]["spec"]["containers"][0]


def test_role_without_applications_is_sent_to_the_workloads(cluster, visit):
    with space(cluster.api, "narrow") as here:
        cluster.cli("create", "role", "narrow", "--verb=get,list,watch", "--resource=pods,deployments", "-n", here.name)
        here.create(MEMBER_BINDING | {"roleRef": MEMBER_BINDING["roleRef"] | {"kind": "Role", "name": "narrow"}})
        tab = visit("member", "?namespace=narrow")
        for page in ("", "apps/narrow/any"):
            tab.go(page)
            notice = tab.page.locator("main .notice", has_text="permission to list applications")
            expect(notice.get_by_role("link", name="Workloads")).to_be_visible()


def test_a_visit_loads_only_its_tab_and_can_open_every_other(cluster, visit):
    with space(cluster.api, "tabs") as here:
        cluster.cli("deploy", "--name=notes", "--port=8080", "--image", WEB, "-n", here.name, timeout_seconds=180)
        page = visit("admin", "apps/tabs/notes?tab=logs").page
        expect(page.get_by_role("button", name="Requests")).to_be_visible()
        loaded = page.evaluate("performance.getEntriesByType('resource').map((each) => each.name).join()")
        assert "application/logs.js" in loaded and "application/overview.js" not in loaded
        for tab in page.get_by_role("tab").all():
            page.get_by_role("tabpanel").evaluate("(panel) => panel.replaceChildren()")
            tab.click()
            expect(page.get_by_role("tabpanel")).not_to_be_empty()
            expect(page.get_by_role("tabpanel").locator(".notice.bad")).to_have_count(0)


@pytest.mark.slow
def test_application_is_listed_rolled_back_past_a_failed_release_and_deleted(cluster, visit):
    with space(cluster.api, "home") as here:

        def cli(*words, check=True):
            return cluster.cli(*words, "-n", here.name, check=check, timeout_seconds=180)

        here.create(MEMBER_BINDING)
        tab = visit("member", "?namespace=home")
        page, head, dialog = tab.page, tab.page.locator(".page-head"), tab.page.get_by_role("dialog")
        expect(page.locator("main")).to_contain_text("No applications in home yet")
        deploy = ("deploy", "--name=notes", "--port=8080", "--volume=/data", "--storage-class=disk", "-e", "MODE=red")
        for image in (WEB, WEB2, BUSYBOX):  # the last one exits at once
            cli(*deploy, "--image", image, check=image != BUSYBOX)
        expect(row(tab, "Applications", "notes")).to_contain_text(re.compile(f"web:2Healthy{DISK}everything"))
        assert re.fullmatch(r"\d+[KM]i", cli("top", "apps").split()[-1])
        row(tab, "Applications", "notes").get_by_role("link", name="notes").click()
        expect(fact(tab, "Latest release")).to_contain_text("Failed")
        expect(fact(tab, "Disk")).to_contain_text(re.compile(DISK))
        expect(fact(tab, "Not backed up")).to_contain_text("claim notes-data (the cluster has no backup target)")
        tab.check_accessibility()

        viewer = visit("viewer", "apps/home/notes")
        expect_refused(viewer, button(viewer.page, "Roll back"), "patch deployments")
        contents = {"Releases": "failed release", "Logs": "following", "Variables": "MODEfrom Secret notes"}
        contents |= {"Domains": "no host name", "Databases": "no managed database", "Backups": "Claim notes-data"}
        for name, text in contents.items():
            for each in (tab, viewer):
                expect(open_tab(each, name)).to_contain_text(text)
        open_tab(tab, "Variables").get_by_text("Show value").click()
        expect(page.locator("details code")).to_have_text("red")

        admin = visit("admin", "apps/home/notes").page
        button(admin, "Roll back").click()
        suggested = admin.get_by_role("option", name="(to undo a migration)").get_attribute("value")
        admin.get_by_label("Go back to").select_option(suggested)
        plan = " ".join(cli("rollback", "app/notes", "--with-data", "--dry-run").split())
        # The failed release may have changed the data, but it has left web:2 running.
        expect(admin.get_by_role("dialog")).to_contain_text(point := "from before the change to busybox:1.")
        expect(admin.get_by_role("dialog")).not_to_contain_text("returns to revision")
        assert point in plan and "returns to revision" not in plan

        button(head, "Roll back").click()
        versions = dialog.locator("optgroup[label='Only the version'] option")
        expect(versions).to_contain_text(["web:1", "failed release"])
        expect(dialog).to_contain_text("web:2 → web:1")
        button(go_back(tab, "Roll back", "notes was rolled back."), "Close").click()
        assert _container(here, "notes")["image"].startswith(f"{WEB}@")

        button(head, "Delete").click()
        expect(dialog).to_contain_text("Its data is kept: claim notes-data.")
        submit(tab, "Delete")
        expect(page.locator("main")).to_contain_text("No applications in home yet")
        assert not here.objects("Deployment") and here.get("PersistentVolumeClaim", "notes-data")


@pytest.mark.slow
def test_change_is_rewound_from_the_timeline(cluster, visit):
    with space(cluster.api, "rewound") as here:
        here.create(MEMBER_BINDING)
        cluster.cli("deploy", "--name=notes", "--port=8080", "--image", WEB, "-n", here.name)
        cluster.cli("set", "env", "app/notes", "MODE=red", "-n", here.name)
        tab = visit("member", "apps/rewound/notes")
        cluster.cli("set", "env", "app/notes", "MODE=blue", "-n", here.name)
        open_tab(tab, "Timeline")
        expect(row(tab, "Timeline", "blue")).to_contain_text("deployment/notes: web:1, variable MODE: red → blue")
        tab.check_accessibility()
        button(row(tab, "Timeline", "blue"), "Rewind to before").click()
        dialog = tab.page.get_by_role("dialog")
        expect(dialog).to_contain_text("blue → red")
        button(go_back(tab, "Rewind", "notes was rewound."), "Close").click()
        expect(row(tab, "Timeline", "blue → red")).to_be_visible()
        assert {"name": "MODE", "value": "red"} in _container(here, "notes")["env"]


@pytest.mark.slow
def test_report_of_a_rehearsal_is_in_the_log_of_its_release(cluster, visit):
    with space(cluster.api, "rehearsed") as here:
        deploy = ("deploy", "--name=notes", "--port=8080", "--image", WEB, "-n", here.name)
        cluster.cli(*deploy)
        migration = "--release-command=echo column $((6 * 7)) is missing; exit 1"
        cluster.cli(*deploy, "--rehearse", migration, check=False, timeout_seconds=180)
        tab = visit("admin", "apps/rehearsed/notes")
        open_tab(tab, "Releases")
        row(tab, "Operations", "Failed").get_by_role("button", name="Log of").click()
        for text in ("Rehearsing the release", "column 42 is missing", "The migration took"):
            expect(tab.page.get_by_role("dialog")).to_contain_text(text)


@pytest.mark.slow
def test_compose_release_outlives_its_page_and_is_rolled_back_together(cluster, visit):
    with space(cluster.api, "project") as here:
        here.create(MEMBER_BINDING)
        tab = visit("member")
        first = {"api": "apple", "cache": "cherry", "web": "walnut"}
        for number, words in enumerate((first, first | {"api": "apricot", "web": "wasabi"}), 1):
            tab.go("deploy?namespace=project&source=compose" if number == 1 else "deploy/project/my-site")
            text = "services:" + "".join(SERVICE % each for each in words.items())
            form.start(tab, {"Content of the Compose file": text} | ({"Name": "my-site"} if number == 1 else {}))
            open_tab(tab, "Releases")
            expect(row(tab, "Operations", "Succeeded")).to_have_count(number, timeout=RELEASE_MS)
        for name in ("Logs", "Variables"):
            shown = open_tab(tab, name)
            for word in words.values():
                expect(shown).to_contain_text(word)

        button(tab.page, "Roll back").click()
        steps = tab.page.get_by_role("dialog").get_by_role("listitem").filter(has_text="returns to revision 1")
        expect(steps).to_have_count(2)
        tab.check_accessibility()
        go_back(tab, "Roll back", "my-site was rolled back.")
        assert {name: _container(here, name)["env"][0]["value"] for name in first} == first
        tab.go("deploy/project/my-site")
        expect(tab.page.get_by_label("Content of the Compose file")).to_have_value(re.compile("apple.*walnut", re.S))


@pytest.mark.slow
def test_a_pasted_coolify_template_gets_its_password_and_volume(cluster, visit):
    service = yaml.safe_load(SERVICE % ("web", "WORD"))["web"]
    service |= {"environment": ["KEY=$SERVICE_PASSWORD_KEY"], "volumes": ["data:/data"]}
    with space(cluster.api, "template") as here:
        here.create(MEMBER_BINDING)
        tab = visit("member", "deploy?namespace=template&source=compose")
        text = yaml.safe_dump({"services": {"web": service}})
        form.deploy(tab, {"Name": "notes", "Content of the Compose file": text})
        assert cluster.cli("exec", "-n", here.name, "deploy/web", "--", "sh", "-ec", "cd /data; echo ${#KEY}") == "32\n"
