"""Every way back uses one dialog. The browser's zone is 5.5 hours ahead of the cluster's."""

from __future__ import annotations

import datetime as dt
import json
import re
import shlex

import pytest
from playwright.sync_api import expect

from orchestr8.api.storage.backup_status import BACKUP_STATUS
from orchestr8.applications.objects import APPLICATION_LABEL
from tests.cluster.api import until
from tests.cluster.dashboard.people import MEMBER_BINDING, login_link
from tests.cluster.dashboard.workload_pages import button, fact, go_back, open_tab, row, submit
from tests.cluster.data import database_images
from tests.cluster.data.databases import Databases
from tests.cluster.lab.registry import WEB, WEB2
from tests.cluster.space import space
from tests.cluster.volumes.objects import gone, volume_of

pytestmark = pytest.mark.slow
INDIA = dt.timezone(dt.timedelta(hours=5, minutes=30))
DEPLOY = "deploy --port 8080 --volume /data:64Mi --storage-class disk"


def _visit_from_india(visit, api, page):
    tab = visit.open(login_link(api, visit.server(), page), timezone_id="Asia/Kolkata")
    tab.wait_drawn()
    return tab


def _command_line(cluster, here):
    return lambda line: Databases(cluster, here).run(*shlex.split(line)).strip()


def _only_pod(here, application):
    """Return the name of the application's pod, once earlier pods have ended."""
    path = f"{here.path('Pod')}?labelSelector={APPLICATION_LABEL}%3D{application}"
    (pod,) = until(
        f"{application} has one pod", lambda: here.api.items(path), holds=lambda pods: len(pods) == 1, seconds=120
    )
    return pod["metadata"]["name"]


def _type_time(within, time):
    # The control omits zero seconds, and Playwright requires the value as the control has it.
    text = time.astimezone(INDIA).strftime("%Y-%m-%dT%H:%M:%S").removesuffix(":00")
    within.get_by_label("Time in your zone").fill(text)


def test_application_goes_back_beside_a_neighbour_that_writes_and_shares_a_part(cluster, visit, people):
    with space(cluster.api, "street") as here:

        def colour():
            return here.get("ConfigMap", "theme")["data"]["COLOUR"]

        def write_post():
            posts.append(str(len(posts)))
            run(f"exec app/blog -- sh -c 'echo {posts[-1]} >> /data/posts'")

        run, posts = _command_line(cluster, here), []
        here.create(MEMBER_BINDING)
        run("create configmap theme --from-literal COLOUR=red")
        for name in ("shop", "blog"):
            run(f"{DEPLOY} --name {name} --image {WEB}")
            run(f"set env deploy/{name} --from configmap/theme")
            run(f"rollout status deploy/{name}")
        blog = _only_pod(here, "blog")
        write_post()
        run("exec app/shop -- sh -c 'echo intact > /data/rows'")
        run(f"deploy --name shop --image {WEB2}")
        here.patch("ConfigMap", "theme", {"data": {"COLOUR": "blue"}})
        run("exec app/shop -- sh -c 'echo ruined > /data/rows'")

        tab = _visit_from_india(visit, people["member"], "apps/street/shop?tab=timeline")
        page, dialog = tab.page, tab.page.get_by_role("dialog")
        release = row(tab, "Timeline", "deployment/shop: web:2")
        expect(release).to_contain_text("GMT+5:30")
        expect(page.get_by_role("table", name="Timeline")).not_to_contain_text(re.compile(r"sha256|auto-\d"))
        _type_time(page, dt.datetime(2020, 2, 3, 4, 5, 6, tzinfo=INDIA))
        button(page, "Preview rewind").click()
        expect(dialog).to_contain_text("'2020-02-03 04:05:06+05:30' is not within the last seven days")
        button(dialog, "Cancel").click()

        # The finalizer holds the operation while it stops the pods.
        pod = _only_pod(here, "shop")
        here.patch("Pod", pod, {"metadata": {"finalizers": ["example.org/hold"]}})
        button(release, "Rewind to before").click()
        expect(dialog).to_contain_text("web:2 → web:1")
        expect(dialog).to_contain_text("The data returns to the restore point from before the change to web:2.")
        expect(dialog).to_contain_text(re.compile(r"writes since [^.]*GMT\+5:30 are set aside"))
        dialog.get_by_label("Set these writes aside").check()
        button(dialog, "Rewind").click()
        expect(dialog).to_contain_text("is running: stopping")
        write_post()
        button(dialog, "Cancel").click()
        expect(dialog).to_contain_text("cancelled")
        button(dialog, "Close").click()
        here.patch("Pod", pod, {"metadata": {"finalizers": None}})
        background = page.get_by_role("region", name="Operations in the background")
        expect(background).to_contain_text("The rewind of shop was cancelled.", timeout=180_000)
        tab.screenshot("going-back-background")
        button(background, "Show").click()
        expect(dialog).to_contain_text("The application and its data are as before")
        button(dialog, "Close").click()
        assert run("exec app/shop -- cat /data/rows") == "ruined"

        button(release, "Rewind to before").click()
        go_back(tab, "Rewind", "shop was rewound.")
        write_post()
        expect(fact(tab, "Claim shop-data")).to_contain_text("GMT+5:30")
        tab.check_accessibility()
        button(dialog, "Close").click()
        assert run("exec app/shop -- cat /data/rows") == "intact"
        expect(release).to_contain_text("rolled back")
        open_tab(tab, "Overview")
        expect(fact(tab, "Latest release")).to_contain_text("Rolled backweb:2")
        button(page.locator(".page-head"), "Roll back").click()
        expect(dialog.get_by_role("option", name="rolled back")).to_contain_text("web:2")
        expect(dialog.locator("option:checked")).not_to_contain_text("web:2")
        button(dialog, "Cancel").click()

        open_tab(tab, "Timeline")
        button(row(tab, "Timeline", "went back with its data"), "Undo").click()
        button(go_back(tab, "Undo", "shop was restored by the undo."), "Close").click()
        assert run("exec app/shop -- cat /data/rows") == "ruined"
        tab.screenshot("going-back-timeline")

        button(row(tab, "Timeline", "red → blue"), "Rewind to before").click()
        shared = dialog.get_by_label("Take configmap/theme back too")
        expect(shared).not_to_be_checked()
        expect(shared).to_have_accessible_description("Also used by app/blog.")
        tab.check_accessibility()
        tab.screenshot("going-back-plan")
        button(go_back(tab, "Rewind", "shop was rewound, but only in part."), "Close").click()
        write_post()
        assert colour() == "blue"
        button(row(tab, "Timeline", "red → blue"), "Rewind to before").click()
        shared.check()
        expect(dialog.locator(".command")).to_contain_text("--include configmap/theme")
        go_back(tab, "Rewind", "shop was rewound.")
        assert colour() == "red"
        assert run("exec app/blog -- cat /data/posts").split() == posts
        assert _only_pod(here, "blog") == blog


def test_refusal_names_the_dashboards_own_way_on(cluster, visit):
    with space(cluster.api, "plain") as here:
        run = _command_line(cluster, here)
        run(f"deploy --name notes --port 8080 --volume /data --storage-class local --image {WEB}")
        run(f"deploy --name notes --image {WEB2}")
        tab = visit("admin", "apps/plain/notes?tab=timeline")
        button(row(tab, "Timeline", "deployment/notes: web:2"), "Rewind to before").click()
        dialog = tab.page.get_by_role("dialog")
        expect(dialog).to_contain_text("To go back without the data, use Roll back and choose only the version.")
        expect(dialog).not_to_contain_text("orchestr8")


def test_deleted_application_returns_with_its_deleted_claim(cluster, visit):
    with space(cluster.api, "attic") as here:

        def restore_claim(note):
            tab.go("history/attic/persistentvolumeclaim/notes-data")
            button(page, "Restore").first.click()
            expect(dialog.locator(".notice")).to_contain_text(note)
            page.keyboard.press("Escape")

        run = _command_line(cluster, here)
        here.create(MEMBER_BINDING)
        run(f"{DEPLOY} --name notes --image {WEB}")
        run("exec app/notes -- sh -c 'echo kept > /data/rows'")
        tab = visit("member", "apps/attic/notes?namespace=attic")
        page, dialog, head = tab.page, tab.page.get_by_role("dialog"), tab.page.locator(".page-head")
        here.delete("PersistentVolumeClaim", "notes-data")
        button(head, "Delete").click()
        submit(tab, "Delete")
        gone(here, "PersistentVolumeClaim", "notes-data", seconds=120)

        page.get_by_role("link", name="recent deletions").click()
        deletion = page.get_by_role("listitem").filter(has_text="application notes")
        button(deletion, "Restore").click()
        expect(dialog).to_contain_text("deployment/notes is created again")
        button(dialog, "Cancel").click()
        deletion.get_by_role("link").click()
        expect(page.locator("main")).to_contain_text(re.compile("Application notes was deleted on .* by member"))
        expect(row(tab, "Timeline", "claim notes-data was deleted")).to_be_visible()
        tab.check_accessibility()
        button(head, "Restore").click()
        expect(dialog).to_contain_text("Claim notes-data is restored from the trash")
        tab.screenshot("going-back-deleted")
        button(go_back(tab, "Restore", "notes was restored."), "Close").click()
        expect(fact(tab, "Health")).to_contain_text("Healthy")
        assert run("exec app/notes -- cat /data/rows") == "kept"
        restore_claim("The claim notes-data was created again and keeps its present data.")

        run("delete app/notes")
        here.delete("PersistentVolumeClaim", "notes-data")
        gone(here, "PersistentVolumeClaim", "notes-data", seconds=120)
        until("the data is in the trash", Databases(cluster, here).trash, holds=lambda it: "notes-data" in it)
        run(f"{DEPLOY} --name notes --image {WEB} --deleted-data ignore")
        restore_claim("in the Trash on the Storage page, or run orchestr8 volume restore notes-data -n attic --from ")


def test_files_older_than_the_database_are_named_and_the_database_is_restored_alone(cluster, visit, people, garage):
    with space(cluster.api, "orders") as here:

        def has_base():
            volume = volume_of(here, f"db-postgres{database_images.OLD_POSTGRES}")
            status = json.loads(volume["metadata"]["annotations"].get(BACKUP_STATUS, "{}"))
            return "verified" in status and status["last"]["at"] >= status.get("archive", {}).get("baseDueAt", "9")

        def orders():
            return database.shell("-Atc", "select array_agg(n order by n) from orders")

        run, database = _command_line(cluster, here), Databases(cluster, here)
        image = database_images.push(cluster, f"postgres:{database_images.OLD_POSTGRES}")
        run("create secret generic keys " + " ".join(f"--from-literal={k}={v}" for k, v in garage.credentials.items()))
        run(f"backup target set '{garage.address}' --secret keys")
        try:
            run(f"database create postgres db --size 512Mi --image {image}")
            run(f"{DEPLOY} --name shop --image {WEB} --database db")
            until("the archive has its base", has_base, holds=bool, seconds=400, step=2)
            run(f"deploy --name shop --image {WEB2}")  # its restore point has the last snapshot of the files
            statements = (
                "create table orders as select 1 as n",
                "select pg_sleep(3)",
                "select 'second', ceil(extract(epoch from clock_timestamp())), pg_sleep(1.1)",
                "insert into orders values (2)",
            )
            printed = database.run("database", "shell", "db", "--", "-At", *(f"--command={e}" for e in statements))
            at = dt.datetime.fromtimestamp(int(re.search(r"second\|(\d+)", printed)[1]), INDIA)

            tab = _visit_from_india(visit, people["admin"], "apps/orders/shop?tab=databases")
            page, dialog = tab.page, tab.page.get_by_role("dialog")
            button(row(tab, "Databases", "db"), "Restore").click()
            _type_time(dialog, at)
            button(go_back(tab, "Restore", "db was restored."), "Close").click()
            assert orders() == "{1}"
            open_tab(tab, "Timeline")
            button(row(tab, "Timeline", "database db was restored"), "Undo").click()
            button(go_back(tab, "Undo", "db was restored by the undo."), "Close").click()
            assert orders() == "{1,2}"

            _type_time(page, at)
            button(page, "Preview rewind").click()
            go_back(tab, "Rewind", "shop was rewound.")
            expect(fact(tab, "Database db")).to_contain_text(f"{at:%H:%M:%S} GMT+5:30")
            expect(dialog).to_contain_text(re.compile(r"files of claim shop-data are \d+ s older than database db"))
            tab.screenshot("going-back-result")
            dialog.get_by_role("button", name="when they agree").click()
            expect(button(dialog, "Rewind")).to_be_visible(timeout=90_000)
            expect(dialog).to_contain_text("Database db is restored from")
            expect(dialog).not_to_contain_text("older than")
        finally:
            cluster.cli("backup", "target", "remove")
