"""Tests of the Deploy form's options, and of changes to a deployed application on its page."""

from __future__ import annotations

import pytest
from playwright.sync_api import expect

from tests.cluster.api import until
from tests.cluster.dashboard.people import MEMBER_BINDING
from tests.cluster.dashboard.workload_pages import button, open_tab
from tests.cluster.lab.registry import WEB
from tests.cluster.space import space
from tests.cluster.volumes.objects import secret

RELEASE_MS = 180_000
PASSWORD = "pa$$ $(word)"


def _preview(tab, values):
    for label, text in values.items():
        tab.page.get_by_role("tabpanel").get_by_label(label, exact=True).fill(text)
    button(tab.page, "Preview").click()
    return tab.page.get_by_role("region", name="Deployment", exact=True)


@pytest.mark.slow
def test_database_and_its_application_are_deployed_and_changed(cluster, visit):
    with space(cluster.api, "form") as here:
        here.create(MEMBER_BINDING, secret("shared", SHARED="s"))

        def printed(name, script):
            return cluster.cli("exec", f"deploy/{name}", "-n", "form", "--", "sh", "-c", script)

        tab = visit("admin", "deploy?namespace=form")
        expect(tab.page.get_by_label("Storage class")).to_have_value("")
        tab.page.get_by_label("Storage class").select_option("disk")
        database = {"Image": WEB, "Name": "db", "Port": "8080", "Volume path": "/data", "Volume size": "64Mi"}
        _preview(tab, database | {"Secret variables": f"PASSWORD={PASSWORD}", "Replicas": "2"})
        expect(tab.page.get_by_role("alert")).to_contain_text("only one pod can use the volume")
        panel = _preview(tab, {"Replicas": ""})
        expect(panel).to_contain_text("Deployment db")
        tab.check_accessibility()
        button(panel, "Deploy").click()
        expect(panel).to_contain_text("db is deployed", timeout=RELEASE_MS)
        assert here.get("PersistentVolumeClaim", "db-data")["spec"]["storageClassName"] == "disk"
        (container,) = here.get("Deployment", "db")["spec"]["template"]["spec"]["containers"]
        assert PASSWORD not in str(container) and printed("db", 'echo "$PASSWORD"') == f"{PASSWORD}\n"

        tab = visit("member", "deploy?namespace=form")
        application = {
            "Image": WEB,
            "Name": "app",
            "Port": "8080",
            "Variables": "MODE=a$(b)\nOBSOLETE=1",
            "Existing Secrets": "shared",
            "Health path": "/",
            "Replicas": "2",
        }
        panel = _preview(tab, application | {"Release command": "sh -c 'echo no such table: $OBSOLETE; exit 4'"})
        button(panel, "Deploy").click()
        expect(panel.get_by_role("region", name="Last log lines")).to_contain_text("table: 1", timeout=RELEASE_MS)
        tab.check_accessibility()
        _preview(tab, {"Release command": "sleep 999"}).locator("button.primary").click()
        expect(panel).to_contain_text("Running the release command", timeout=RELEASE_MS)
        button(panel, "Cancel release").click()
        expect(panel).to_contain_text("The release was cancelled", timeout=RELEASE_MS)
        until("the command's pod is gone", lambda: str(here.objects("Pod")), holds=lambda pods: "-release-" not in pods)
        _preview(tab, {"Release command": "true", "Health path": "/missing"}).locator("button.primary").click()
        expect(panel).to_contain_text("statuscode: 404", timeout=RELEASE_MS)
        _preview(tab, {"Release command": "", "Health path": "/"})
        expect(panel).to_contain_text("Release command: true")
        panel.get_by_label("Remove this command").check()
        button(panel, "Update").click()
        expect(panel).to_contain_text("app is deployed", timeout=RELEASE_MS)
        spec = (deployed := here.get("Deployment", "app"))["spec"]
        assert "orchestr8.io/release-command" not in deployed["metadata"]["annotations"]
        assert spec["replicas"] == 2
        assert spec["template"]["spec"]["containers"][0]["readinessProbe"]["httpGet"]["path"] == "/"

        panel.get_by_role("link", name="Application app").click()
        open_tab(tab, "Variables")
        button(tab.page, "Edit variables").click()
        dialog = tab.page.get_by_role("dialog")
        mode = dialog.get_by_role("group", name="MODE").get_by_label("Value")
        expect(mode).to_have_attribute("placeholder", "unchanged")
        mode.fill("c$$(d)")
        button(dialog.get_by_role("group", name="OBSOLETE"), "Remove").click()
        dialog.get_by_label("Secret variables").fill("TOKEN=t")
        button(dialog, "Save").click()
        expect(dialog).to_have_count(0, timeout=RELEASE_MS)
        assert printed("app", 'echo "$MODE,$OBSOLETE,$TOKEN,$SHARED"') == "c$$(d),,t,s\n"
