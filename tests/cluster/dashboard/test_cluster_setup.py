"""Tests of the start page's checklist and of its forms, with real S3, SFTP and ACME servers."""

from __future__ import annotations

import contextlib
import datetime as dt
import json
import re
from pathlib import Path

import pytest
from playwright.sync_api import expect

from orchestr8.backup import recovery_keys
from orchestr8.backup.cluster_repository import STATE_FILE, cluster_repository
from tests.cluster.api import until
from tests.cluster.dashboard.workload_pages import button, fact, row
from tests.cluster.ingress.authority import pebble
from tests.cluster.ingress.conftest import SETTINGS, ingress_enabled
from tests.cluster.lab.inside import entered
from tests.cluster.lab.lab import REGISTRY_HOST
from tests.cluster.lab.registry import WEB
from tests.cluster.space import space
from tests.cluster.volumes.objects import claim, runs, user
from tests.support.backup.servers import Sshd
from tests.support.cluster.ingress.ingress import AUTHORITY

pytestmark = pytest.mark.slow

_TARGET = "/orchestr8/v1/backups/target"
_CHECKLIST = "Before you rely on this cluster"
_TEST_MS = 200_000  # the master gives a target three minutes


@pytest.fixture
def without_target(cluster):
    yield
    cluster.cli("backup", "target", "remove", check=False)


@pytest.fixture
def authority(cluster):
    """Yield Pebble, which the cluster does not know yet."""
    now, host = dt.datetime.now(dt.UTC), cluster.lab[REGISTRY_HOST]
    server = pebble(cluster, host, AUTHORITY, now, names_are=cluster.workers[0].ip)
    with ingress_enabled(cluster), contextlib.ExitStack() as stack:
        with entered(cluster.lab.segment):
            started = stack.enter_context(server)
        yield started
        off = json.dumps({"spec": {"ingress": {"acme": None}}})
        cluster.cli("patch", "clustersettings", "cluster", "--type=merge", "-p", off)


def _fill(dialog, values):
    for label, value in values.items():
        dialog.get_by_label(label, exact=True).fill(str(value))


def _error_of(dialog, label):
    return dialog.get_by_label(label, exact=True).locator("+ .field-error")


def _set_s3_target(cluster, tab, garage):
    dialog = tab.page.get_by_role("dialog")
    key, secret = garage.credentials.values()
    endpoint = f"http://{garage.ip}:{garage.port}"
    _fill(dialog, {"Endpoint": f"{endpoint}/a/b", "Bucket": "backups", "Prefix": "home", "Region": "garage"})
    _fill(dialog, {"Access key ID": key, "Secret access key": "wrong"})
    button(dialog, "Test and save").click()
    expect(_error_of(dialog, "Endpoint")).to_contain_text("without the bucket")
    _fill(dialog, {"Endpoint": endpoint})
    button(dialog, "Test and save").click()
    expect(_error_of(dialog, "Secret access key")).to_contain_text("refused these keys", timeout=_TEST_MS)
    tab.check_accessibility()
    tab.screenshot("backup-target-s3")
    assert cluster.api.get(_TARGET)["target"] is None
    _fill(dialog, {"Secret access key": secret})
    button(dialog, "Test and save").click()
    expect(dialog.get_by_role("heading")).to_have_text("Save the recovery key", timeout=_TEST_MS)
    assert cluster.api.get(_TARGET)["target"]["address"] == garage.address


def _save_recovery_key(cluster, tab):
    dialog = tab.page.get_by_role("dialog")
    with tab.page.expect_download() as downloading:
        button(dialog, "Download the key").click()
    text = Path(downloading.value.path()).read_text()
    button(dialog, "Show the key").click()
    expect(dialog).to_contain_text(text.strip())
    _fill(dialog, {"Your saved copy": recovery_keys.RecoveryKey(bytes(32)).text()})
    button(dialog, "Check my copy").click()
    expect(_error_of(dialog, "Your saved copy")).to_contain_text("another cluster")
    tab.check_accessibility()
    tab.screenshot("recovery-key")
    assert not cluster.api.get(_TARGET)["isRecoveryKeySaved"]
    _fill(dialog, {"Your saved copy": text})
    button(dialog, "Check my copy").click()
    expect(dialog).to_have_count(0)
    return recovery_keys.parse(text)


def _enable_acme(cluster, tab, authority):
    dialog = tab.page.get_by_role("dialog")
    dialog.get_by_label("Authority", exact=True).select_option(label="Another ACME server")
    _fill(dialog, {"Directory URL": authority.directory, "CA certificate": authority.trust, "Email address": "ops"})
    dialog.get_by_label("I accept").check()
    button(dialog, "Save").click()
    expect(_error_of(dialog, "Email address")).to_contain_text("must be an email address")
    tab.check_accessibility()
    tab.screenshot("acme")
    _fill(dialog, {"Email address": "ops@example.com"})
    button(dialog, "Save").click()
    expect(dialog).to_have_count(0)
    client = cluster.lab[REGISTRY_HOST]
    client.write("/etc/issuer.crt", authority.issuer)
    trust = ["--cacert", "/etc/issuer.crt", "--resolve", f"first.lab:443:{cluster.workers[0].ip}"]
    curl = ["curl", "-s", "-o", "/dev/null", "-w", "%{http_code}", *trust, "https://first.lab/"]
    with space(cluster.api, "first") as here:
        options = ("--name=first", "--port=8080", "--host=first.lab", "-n", here.name)
        cluster.cli("deploy", f"--image={WEB}", *options, timeout_seconds=320)
        until("the site is trusted", lambda: client.run(curl, check=False).stdout, holds="200".__eq__, seconds=180)


def test_checklist_leads_to_backups_a_saved_key_certificates_and_alerts(
    cluster, visit, garage, authority, without_target
):
    tab = visit("admin", "apps")
    checklist = tab.page.get_by_role("region", name=_CHECKLIST)
    missing = checklist.locator("li .status")
    expect(missing).to_have_text(["Backups", "Recovery key", "Certificates", "Alerts"])
    tab.check_accessibility()
    tab.screenshot("checklist")
    member = visit("member", "apps?namespace=shop").page

    button(checklist, "Set up backups").click()
    _set_s3_target(cluster, tab, garage)
    key = _save_recovery_key(cluster, tab)
    assert STATE_FILE in garage.plain_restic(cluster_repository(garage.address, {}, key), "ls", "latest")
    expect(missing).to_have_text(["Certificates", "Alerts"])

    button(checklist, "Set up Let's Encrypt").click()
    _enable_acme(cluster, tab, authority)
    expect(missing).to_have_text(["Alerts"])
    expect(member.get_by_role("region", name=_CHECKLIST)).to_have_count(0)

    other = visit("admin", "apps").page.get_by_role("region", name=_CHECKLIST)
    expect(other).to_be_visible()
    checklist.get_by_role("link", name="Set up alerts").click()
    button(tab.page, "Add a webhook").click()
    dialog = tab.page.get_by_role("dialog")
    dialog.locator("[name=name]").fill("checklist")
    dialog.locator("[name=url]").fill(f"http://{garage.ip}:{garage.port}/alerts")
    try:
        button(dialog, "Add").click()
        expect(dialog).to_have_count(0)
        expect(other).to_have_count(0)
    finally:
        cluster.cli("notify", "remove", "checklist", "-n", "kube-system", check=False)

    tab.go("settings")
    tab.screenshot("settings")
    button(tab.page, "Turn off").click()
    button(dialog, "Turn off").click()
    expect(dialog).to_have_count(0)
    assert "directory" not in cluster.api.get(f"{SETTINGS}/cluster")["spec"]["ingress"]["acme"]


def test_sftp_target_is_set_and_its_states_stay_true(cluster, visit, tmp_path, without_target):
    def submit_target():
        button(dialog, "Test and save").click()
        expect(dialog.filter(has_text="Test and save")).to_have_count(0, timeout=_TEST_MS)
        if not cluster.api.get(_TARGET)["isRecoveryKeySaved"]:
            button(dialog, "Cancel").click()

    with Sshd(tmp_path, cluster.lab) as sshd, space(cluster.api, "archive") as here:
        here.create(claim("files"), user("files", "files"))
        runs(here, "files")
        tab = visit("admin", "storage?namespace=archive")
        dialog, files = tab.page.get_by_role("dialog"), row(tab, "Backups", "archive/files")
        button(tab.page, "Set up backups").click()
        dialog.get_by_label("Kind").select_option(label="Directory on every host")
        _fill(dialog, {"Directory": "/not/mounted"})
        button(dialog, "Test and save").click()
        expect(_error_of(dialog, "Directory")).to_contain_text("cannot write to /not/mounted")
        dialog.get_by_label("Kind").select_option(label="SFTP server")
        private_key, host_key = sshd.credentials.values()
        _fill(dialog, {"Server": sshd.ip, "Port": sshd.port, "User": "keeper", "Directory": sshd.files})
        other_key = f"{host_key.split()[0]} {(tmp_path / 'client_key.pub').read_text()}"
        _fill(dialog, {"Private key": private_key, "Host key": other_key})
        button(dialog, "Test and save").click()
        expect(dialog.locator(".field-error")).to_contain_text("this host key", timeout=_TEST_MS)
        _fill(dialog, {"Host key": host_key})
        tab.check_accessibility()
        tab.screenshot("backup-target-sftp")
        submit_target()
        expect(fact(tab, "Address")).to_have_text(sshd.address)
        expect(files).to_contain_text(re.compile(r"Waiting for the first backupIt (starts in about \d+|is due)"))
        button(files, "Back up").click()
        expect(files).to_contain_text("Up to date", timeout=_TEST_MS)
        assert list((sshd.files / "volumes/archive/files/snapshots").iterdir())
        tab.check_accessibility()
        tab.screenshot("storage")

        button(tab.page, "Change the target").click()  # the stored keys are kept
        _fill(dialog, {"Directory": "second"})
        submit_target()
        assert (tmp_path / "second/cluster/config").exists()
        expect(files).to_contain_text(re.compile("Waiting for the first backup.*nonenone"))

        sshd.kill()
        button(files, "Back up").click()
        expect(files).to_contain_text("Failed", timeout=_TEST_MS)
        button(tab.page, "Stop backups").click()
        button(dialog, "Stop backups").click()
        expect(files).to_contain_text("Not backed up")
        assert cluster.api.get(_TARGET)["target"] is None


def test_settings_refuse_one_port_for_http_and_https(cluster, visit):
    page = visit("admin", "settings").page
    dialog = page.get_by_role("dialog")
    button(page, "Edit Ingress").click()
    _fill(dialog, {"HTTP port": 443})
    button(dialog, "Save").click()
    expect(_error_of(dialog, "HTTP port")).to_contain_text("must differ from the HTTPS port")
    assert cluster.api.get(f"{SETTINGS}/cluster")["spec"]["ingress"]["httpPort"] == 80
