"""Install the fleet on the last release, and take it through an upgrade, a rollback and a second upgrade.

The lab has no systemd, so the roles are restarted by hand. tests/install/ tests `orchestr8 upgrade` itself.
"""

from __future__ import annotations

import datetime as dt
import json
import re
import time

import pytest

from tests.cluster.api import until
from tests.cluster.cluster import ORCHESTR8
from tests.fleet import steps
from tests.fleet.applications.gitea import Gitea
from tests.fleet.applications.wagtail import Wagtail
from tests.fleet.applications.wordpress import WordPress
from tests.fleet.fleet import HOSTS, open_fleet
from tests.fleet.record import Fate, Kind
from tests.support.cli.released import released_program

pytestmark = pytest.mark.slow

_BRANCH, _SECONDS = "feature/menu", 1200


@pytest.fixture
def released(tmp_path):
    return released_program(tmp_path / "release")


@pytest.fixture
def fleet(session_lab_of, released):
    with session_lab_of(*HOSTS, registry=True) as lab, open_fleet(lab, (Wagtail, Gitea, WordPress), released) as opened:
        yield opened


@pytest.fixture(autouse=True)
def cluster(fleet):
    """Add the cluster's state to a failure."""
    return fleet.cluster


def test_upgrade_rollback_rewind_and_old_backups(fleet, released):
    bakery, blog = fleet["bakery"], fleet["blog"]
    steps.install(fleet)
    preview = add_preview(bakery)
    with fleet.writing():
        fleet.write()
        backup_began_at, backups, backup_ended_at = time.time(), back_up(bakery, blog), time.time()
        first, archived_row, second = (bakery.edition, bakery.source), bakery.write(Kind.ROW), int(time.time()) + 1
        until("that second has ended", time.time, holds=lambda now: now >= second + 1)

    for program in ([ORCHESTR8], released, [ORCHESTR8]):
        with fleet.writing():
            switch_to(fleet, program)
        check(fleet, preview)
        with fleet.writing():
            (release_with_last_version if program is released else steps.release_changes)(fleet)
        check(fleet, preview)
    assert [len(each.list_claims()) for each in fleet.applications] == [2, 2, 2]  # the bind mounts and the VOLUME too

    at = f"--at '{dt.datetime.fromtimestamp(second, dt.UTC)}'"
    steps.go_back(fleet, bakery, at, kept_until=backup_began_at, undone_since=second + 1)
    (bakery.edition, bakery.source), archived_row.fate = first, Fate.KEPT
    check(fleet, preview)

    bakery.run(f"volume restore bakery-data --from {backups['bakery-data']} --yes")
    bakery.run(f"database restore db --from {backups['db-postgres']} --yes")
    blog.run(f"database restore blog-db --from {backups['blog-db-mariadb']} --yes")
    for application, kinds in ((bakery, tuple(Kind)), (blog, (Kind.ROW,))):
        application.record.allow_loss(backup_began_at, backup_ended_at, kinds)
        application.record.expect_undone(backup_ended_at, time.time(), kinds)
    check(fleet, preview)


def release_with_last_version(fleet):
    """upgrade.md: it refuses the Compose project, which would otherwise return to the outdated bind directories."""
    for application in (fleet["bakery"], fleet["blog"]):
        application.edition += 1
        application.release()
    forge = fleet["forge"]
    before = forge.list_containers()
    with pytest.raises(AssertionError, match="exit code 9"):
        forge.release()
    assert forge.list_containers() == before


def add_preview(bakery):
    """Return the preview's namespace and host name."""

    def list_ended():
        (source,) = json.loads(bakery.shell("orchestr8 get --raw /orchestr8/v1/sources/default", quiet=True))["items"]
        return [each for each in source["application"].get("previews", ()) if each["phase"] in ("Ready", "Failed")]

    bakery.repository.git("branch", _BRANCH)
    bakery.run(f"deploy {bakery.repository.url} --name bakery --previews 'feature/*'")
    (preview,) = until("the preview is released", list_ended, holds=bool, seconds=_SECONDS, step=3)
    assert preview["phase"] == "Ready", preview
    return preview["namespace"], preview["host"]


def back_up(*applications):
    """Return the ID of each claim's backup, by the claim's name without a version."""
    found = {}
    for application in applications:
        for claim in application.list_claims():
            application.run(f"volume backup {claim}")  # this may return a scheduled backup that began earlier
            (found[claim.rstrip("0123456789")],) = re.findall(r" as (\w+),", application.run(f"volume backup {claim}"))
    return found


def switch_to(fleet, program):
    """Restart one role after another, and require that no application's container restarts."""

    def list_containers():
        listed = json.loads(fleet.shell("orchestr8 get pods -A -l pod-template-hash -o json", quiet=True))["items"]
        pods = [each for each in listed if "deletionTimestamp" not in each["metadata"]]
        return {each["containerID"] for pod in pods for each in pod["status"]["containerStatuses"]}

    def answers(application):
        try:
            return bool(application.run("exec deploy/" + application.deployments[0] + " -- echo yes", quiet=True))
        except AssertionError:
            return False

    cluster, before = fleet.cluster, list_containers()
    for role, hosts in (("master", cluster.masters), ("worker", cluster.workers)):
        for host in hosts:
            cluster.programs[host.name] = program
            cluster.stop(host.name, role)
            cluster.repair()
    until("the workers are connected", lambda: fleet.for_each(answers), holds=all, seconds=_SECONDS, step=1)
    until("the proxies are current", lambda: are_proxies_current(fleet), holds=bool, seconds=_SECONDS, step=1)
    assert list_containers() == before


def are_proxies_current(fleet):
    """A node whose proxy is being replaced refuses requests, and the client has no other address."""
    return "proxy" not in str(json.loads(fleet.shell("orchestr8 status -o json", check=False, quiet=True))["problems"])


def check(fleet, preview):
    violations = fleet.compare()
    assert not violations, "\n".join(violations)
    fleet.write()
    namespace, host = preview
    trust = f"<(orchestr8 certificate ingress-ca {host} -n {namespace})"
    page = fleet.shell(f"curl -fsS --cacert {trust} --resolve {host}:443:{fleet.shell.host.ip} https://{host}/")
    assert page.endswith("edition 1")
