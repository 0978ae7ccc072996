"""The Roll back dialog restores data, and the Deploy form asks before it replaces a deleted claim."""

from __future__ import annotations

import re

from playwright.sync_api import expect

from tests.cluster.api import until
from tests.cluster.dashboard import app_form as form
from tests.cluster.dashboard.workload_pages import button, go_back
from tests.cluster.lab.registry import WEB, WEB2
from tests.cluster.manifests import container, deployment
from tests.cluster.space import space
from tests.cluster.volumes.objects import claim, gone, inside, mount, of_claim


def test_data_is_rolled_back_and_its_deleted_claim_is_not_replaced_silently(cluster, visit):
    with space(cluster.api, "journal") as here:

        def run(image, script):
            (pod,) = until(
                f"the only pod has {image}",
                lambda: here.live_pods("notes", 1, seconds=120),
                holds=lambda pods: pods[0]["spec"]["containers"][0]["image"] == image,
            )
            return inside(cluster, here, pod["metadata"]["name"], script)

        main = container(image=WEB, volumeMounts=[mount("notes-data", "/data")])
        notes = deployment("notes", replicas=1, containers=[main], volumes=[of_claim("notes-data")])
        data = claim("notes-data", storageClassName="disk")
        data["metadata"]["labels"] = {"orchestr8.io/application": "notes"}  # a release uses only its own claims
        here.create(data, notes)
        run(WEB, "echo intact > /data/rows")
        cluster.cli("set", "image", "deploy/notes", f"*={WEB2}", "-n", here.name)
        run(WEB2, "echo ruined > /data/rows")

        tab = visit("admin", "workloads/journal/deployment/notes")
        button(tab.page.locator(".page-head"), "Roll back").click()
        dialog = tab.page.get_by_role("dialog")
        suggested = dialog.get_by_role("option", name="(to undo a migration)")
        expect(suggested).to_contain_text(re.compile("^web:1 with the data of .*, before the change to web:2"))
        dialog.get_by_label("Go back to").select_option(suggested.get_attribute("value"))
        expect(dialog).to_contain_text("Claim notes-data is restored from a snapshot", timeout=90_000)
        tab.check_accessibility()
        button(go_back(tab, "Roll back", "notes was rolled back."), "Close").click()
        assert run(WEB, "cat /data/rows") == "intact"

        here.delete("Deployment", "notes")
        here.delete("PersistentVolumeClaim", "notes-data")
        gone(here, "PersistentVolumeClaim", "notes-data")
        tab.go("deploy?namespace=journal")
        form.add_row(tab, "volume", {"Path": "/data"})
        for label, effect in (
            ("Start without this data", "notes-data is created."),
            ("Restore the data that is listed first", "notes-data is created, with its earlier data."),
        ):
            plan = form.review(tab, {"Image": WEB, "Name": "notes"})
            expect(dialog).to_contain_text("he claim notes-data would start empty", timeout=90_000)
            dialog.get_by_role("combobox").select_option(label=label)
            button(dialog, "Continue").click()
            expect(plan).to_contain_text(effect)
            assert not here.objects("PersistentVolumeClaim")
            button(plan, "Deploy" if "Restore" in label else "Back to the form").click()
        form.expect_result(tab)
        assert cluster.cli("exec", "deploy/notes", "-n", here.name, "--", "cat", "/data/rows") == "intact\n"
