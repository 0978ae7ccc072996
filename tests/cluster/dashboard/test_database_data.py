"""Tests of importing, exporting, upgrading and deleting a real database in the dashboard."""

from __future__ import annotations

import contextlib
import gzip
import itertools
import os
import re
from pathlib import Path

import pytest
from playwright.sync_api import expect

from tests.cluster.api import Refused, until
from tests.cluster.dashboard import app_form as form
from tests.cluster.dashboard.workload_pages import button, go_back, open_tab, row
from tests.cluster.data import database_images
from tests.cluster.data.database_images import NEW_POSTGRES, OLD_POSTGRES
from tests.cluster.data.databases import Databases
from tests.cluster.lab.registry import WEB
from tests.cluster.space import space

pytestmark = pytest.mark.slow

_ROWS = 50_000  # many chunks
_WORK_MS = 240_000


@pytest.fixture
def here(cluster):
    with space(cluster.api, "accounting") as namespace:
        databases = Databases(cluster, namespace)
        image = database_images.push(cluster, f"postgres:{OLD_POSTGRES}")
        options = (f"--image={image}", f"--version={OLD_POSTGRES}", "--deleted-data=ignore")
        databases.run("database", "create", "postgres", "db", *options)
        yield databases


def _open(tab, label):
    button(row(tab, "Databases", "PostgreSQL"), label).click()
    return tab.page.get_by_role("dialog")


def _start_import(tab, file, *, replace=False):
    dialog = _open(tab, "Import")
    dialog.get_by_label("Dump", exact=True).set_input_files(file)
    if replace:
        dialog.get_by_label("Replace everything").check()
        dialog.get_by_label("to confirm").fill("db")
    button(dialog, "Import").click()
    return dialog


def _export(tab, label, file):
    dialog = _open(tab, "Export")
    dialog.get_by_label("Format").select_option(label=label)
    with tab.page.expect_download(timeout=_WORK_MS) as downloading:
        button(dialog, "Export").click()
    downloading.value.save_as(file)
    expect(dialog).to_have_count(0)


def test_dump_is_imported_exported_and_undone(visit, here, tmp_path: Path):
    rows = "".join(f"{os.urandom(50).hex()}\n" for _ in range(_ROWS))
    text = (
        f"CREATE TABLE t (a text);\nALTER TABLE t OWNER TO shop;\nCREATE LANGUAGE odd;\nCOPY t FROM stdin;\n{rows}\\.\n"
    )
    (first := tmp_path / "first.sql.gz").write_bytes(gzip.compress(text.encode(), 1))
    tab = visit("admin", "databases?namespace=accounting")
    tab.check_accessibility()
    tab.screenshot("databases")
    dialog = _start_import(tab, first)
    expect(dialog.locator("[name=skip] + .field-error")).to_contain_text("add: CREATE LANGUAGE odd", timeout=_WORK_MS)
    tab.check_accessibility()
    tab.screenshot("database-import")
    assert here.shell("-Atc", "select count(*) from pg_tables where tablename = 't'") == "0"
    dialog.get_by_label("Their first words").fill("CREATE LANGUAGE odd")
    button(dialog, "Import").click()
    expect(tab.page.get_by_role("dialog", name="Imported into db")).to_contain_text("left out", timeout=_WORK_MS)
    button(dialog, "Close").click()
    assert here.shell("-Atc", "select count(distinct a) from t") == str(_ROWS)

    _export(tab, "SQL, compressed", tmp_path / "export.sql.gz")
    assert rows in gzip.decompress((tmp_path / "export.sql.gz").read_bytes()).decode()
    _export(tab, "PostgreSQL's custom format", archive := tmp_path / "export.dump")
    here.shell("-c", "truncate t")
    _start_import(tab, archive)
    expect(dialog.locator("[name=replace] + .field-error")).to_contain_text("has contents", timeout=_WORK_MS)
    button(dialog, "Cancel").click()

    _start_import(tab, archive, replace=True)
    button(dialog, "Close").click()  # the result appears all the same
    result = tab.page.get_by_role("dialog", name="Imported into db")
    expect(result).to_be_visible(timeout=_WORK_MS)
    tab.screenshot("database-imported")
    assert here.shell("-Atc", "select count(*) from t") == str(_ROWS)
    button(result, "Undo the import").click()
    expect(result).to_have_count(0)
    go_back(tab, "Undo", re.compile("db"))
    assert here.shell("-Atc", "select count(*) from t") == "0"


def test_database_from_the_form_is_attached_and_its_import_is_undone_from_the_timeline(visit, here, tmp_path: Path):
    tab = visit("admin", "deploy?namespace=accounting")
    button(tab.page, "Create a database").click()
    dialog = tab.page.get_by_role("dialog")
    image = database_images.push(here.cluster, f"postgres:{OLD_POSTGRES}")
    for label, text in {"Name": "books", "Image": image, "Version": str(OLD_POSTGRES), "Size": "1 GB"}.items():
        dialog.get_by_label(label, exact=True).fill(text)
    button(dialog, "Create").click()
    button(dialog, "Close").click()
    expect(form.form_row(tab, "books")).to_be_visible(timeout=_WORK_MS)
    form.deploy(tab, {"Image": WEB, "Name": "ledger"})
    assert "@books" in here.run("exec", "deploy/ledger", "--", "sh", "-c", "echo $DATABASE_URL")

    count = ("database", "shell", "books", "--", "-Atc", "select count(*) from pg_tables where tablename = 't'")
    (dump := tmp_path / "dump.sql").write_text("CREATE TABLE t (a text);\n")
    here.run("database", "import", "books", str(dump))
    assert here.run(*count).strip() == "1"
    assert "already exists" in here.run("database", "import", "books", str(dump), check=False)
    open_tab(tab, "Timeline")
    expect(row(tab, "Timeline", "an import into database books")).to_have_count(1)
    button(row(tab, "Timeline", "an import into database books"), "Undo").click()
    go_back(tab, "Undo", re.compile("books"))
    assert here.run(*count).strip() == "0"


def test_dumps_need_the_permission_to_exec_and_obey_its_policies(cluster, people, here):
    for who, verb in itertools.product(("viewer", "member"), ("import", "export")):
        with pytest.raises(Refused, match="pods/exec"):
            people[who].get(f"/orchestr8/v1/databases/accounting/db/{verb}")
    rule = {"apiGroups": [""], "apiVersions": ["v1"], "operations": ["CONNECT"], "resources": ["pods/exec"]}
    check = {"expression": "request.namespace != 'accounting'", "message": "the accounts are closed"}
    policy = {"matchConstraints": {"resourceRules": [rule]}, "validations": [check]}
    binding = {"policyName": "closed", "validationActions": ["Deny"]}
    group = "/apis/admissionregistration.k8s.io/v1/validatingadmission"
    with contextlib.ExitStack() as cleanup:
        for path, spec in ((f"{group}policies", policy), (f"{group}policybindings", binding)):
            cluster.api.request("POST", path, {"metadata": {"name": "closed"}, "spec": spec})
            cleanup.callback(cluster.api.request, "DELETE", f"{path}/closed")
        assert "the accounts are closed" in here.run("database", "export", "db", check=False)


@pytest.mark.parametrize("interruption", ["cancel", "close the tab"])
def test_interrupted_upload_changes_nothing(visit, here, tmp_path: Path, interruption):
    def sleepers():
        return here.shell("-Atc", "select count(*) from pg_stat_activity where wait_event = 'PgSleep'", admin=True)

    here.shell("-c", "create table old as select 1 as a")
    rows = f"{'x' * 999}\n" * 40_000  # more than the connections buffer, so the upload waits for the server
    (dump := tmp_path / "slow.sql").write_text(
        f"create table new (a text);\nselect pg_sleep(15);\nCOPY new FROM stdin;\n{rows}\\.\n"
    )
    tab = visit("admin", "databases?namespace=accounting")
    dialog = _start_import(tab, dump, replace=True)
    until("the server runs the dump", sleepers, holds="1".__eq__, seconds=120)
    if interruption == "cancel":
        button(dialog, "Close").click()
        tab.screenshot("database-import-background")
        button(tab.page, "Cancel import").click()
        expect(dialog).to_contain_text("Nothing was changed: the import was cancelled")
    else:
        tab.page.close()
    sessions = "select count(*) from pg_stat_activity where usename = 'app' and xact_start is not null"
    until("the import has ended", lambda: here.shell("-Atc", sessions, admin=True), holds="0".__eq__, seconds=90)
    assert here.shell("-Atc", "select string_agg(tablename, ' ') from pg_tables where tableowner = 'app'") == "old"


def test_database_is_upgraded_and_guarded_against_mistakes(cluster, visit, here):
    here.shell("-c", "create table t as select 7 as a")
    here.run("deploy", f"--image={WEB}", "--name=invoices", "--database=db")
    tab = visit("admin", "databases")
    button(tab.page, "Create database").click()
    dialog = tab.page.get_by_role("dialog")
    expect(dialog.get_by_label("Namespace")).to_have_value("default")
    dialog.get_by_label("Namespace").select_option("accounting")
    dialog.get_by_label("Size").fill("2Gi")
    button(dialog, "Create").click()
    expect(dialog.locator("[name=name] + .field-error")).to_contain_text("db already exists in accounting")
    button(dialog, "Cancel").click()
    assert [
        each["spec"]["resources"]["requests"]["storage"] for each in here.space.objects("PersistentVolumeClaim")
    ] == ["1Gi"]

    tab.go("databases?namespace=accounting")
    _open(tab, "Upgrade")
    dialog.get_by_label("Major version").fill(str(NEW_POSTGRES))
    dialog.get_by_label("Image").fill(database_images.push(cluster, f"postgres:{NEW_POSTGRES}"))
    button(dialog, "Upgrade").click()
    expect(row(tab, "Operations", "DatabaseUpgrade")).to_be_attached()
    tab.page.reload()
    expect(row(tab, "Operations", "DatabaseUpgrade")).to_contain_text("Succeeded", timeout=_WORK_MS)
    answer = here.shell("-Atc", "select a, current_setting('server_version_num')::int / 10000 from t")
    assert answer == f"7|{NEW_POSTGRES}"

    _open(tab, "Delete")
    expect(dialog).to_contain_text("invoices (app)")
    button(dialog, "Delete").click()
    expect(dialog.locator(".field-error")).to_contain_text("Nothing was changed")
    tab.check_accessibility()
    tab.screenshot("database-delete")
    assert here.shell("-Atc", "table t") == "7"
    dialog.get_by_label("to confirm").fill("db")
    button(dialog, "Delete").click()
    until(
        "the application is unhealthy", lambda: here.run("get", "app", "invoices"), holds=lambda it: "Healthy" not in it
    )
