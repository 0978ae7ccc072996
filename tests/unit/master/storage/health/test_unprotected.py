"""Tests of which data counts as unprotected, and why."""

import pytest

from orchestr8.api.meta import with_metadata
from orchestr8.api.storage.backup_policy import ENABLED
from orchestr8.applications.image_volumes import EPHEMERAL_PATHS
from orchestr8.applications.names import PROJECT_LABEL
from orchestr8.master.cluster_backups.volume_changes import describe_volume_changes
from orchestr8.master.storage.health.backups import backup_coverage
from orchestr8.master.storage.health.unprotected import unprotected_problems
from orchestr8.master.volume_rules.unprotected import all_unprotected, unprotected_data
from tests.support.master.status import holding
from tests.support.problems.listing import NOW, made
from tests.support.problems.volumes import BACKED_UP, TARGET, claimed

HOST, CLAIM = {"hostPath": {"path": "/srv/a"}}, {"persistentVolumeClaim": {"claimName": "data"}}
EXCLUDED, COMPOSE = {"annotations": {ENABLED: "false"}}, {"labels": {PROJECT_LABEL: "shop"}}


def workload(source, mount=None, metadata=None, kind="Deployment"):
    container = {"name": "web", "volumeMounts": [{"name": "v", "mountPath": "/a", **(mount or {})}]}
    spec = {"template": {"spec": {"containers": [container], "volumes": [{"name": "v", **source}]}}}
    return made(kind, "web", metadata, spec={"jobTemplate": {"spec": spec}} if kind == "CronJob" else spec)


def foreign_claim():
    spec = {"nfs": {"server": "nas", "path": "/"}, "claimRef": {"namespace": "shop", "name": "data"}}
    return [claimed()[0], made("PersistentVolume", "pv-data", {"namespace": ""}, spec=spec)]


def changed_claim(**fields):
    changed = {"count": 1, "examples": [{"path": "pg_control", "reason": "written"}]}
    return claimed(backup=BACKED_UP | {"last": BACKED_UP["last"] | {"changed": changed, **fields}})


def excluded_claim():
    claim, volume = claimed(backup=BACKED_UP)
    return [with_metadata(claim, **EXCLUDED), volume]


@pytest.mark.parametrize(
    ("web", "others", "found"),
    [
        (workload(CLAIM), [TARGET, *claimed(backup=BACKED_UP)], None),
        (workload(CLAIM), claimed(backup=BACKED_UP), ("claim data", "NoTarget")),
        (workload(CLAIM), [TARGET, *claimed()], ("claim data", "NoBackupYet")),
        (workload(CLAIM), [TARGET, *claimed(backup=BACKED_UP | {"target": "other"})], ("claim data", "NoBackupYet")),
        (workload(CLAIM), [TARGET, *changed_claim()], ("claim data", "FilesChanged")),
        (workload(CLAIM), [TARGET, *changed_claim(hadCommand=True)], None),
        (workload(CLAIM), [TARGET, *excluded_claim()], ("claim data", "Excluded")),
        (workload(CLAIM), [TARGET, *foreign_claim()], ("claim data", "Unsupported")),
        (workload(CLAIM, {"readOnly": True}), [TARGET, *foreign_claim()], None),
        (workload(HOST), [], ("host path /srv/a", "Unsupported")),
        (workload(HOST, kind="CronJob"), [], ("host path /srv/a", "Unsupported")),
        (workload(HOST, metadata=EXCLUDED), [], ("host path /srv/a", "Excluded")),
        (workload(HOST, {"readOnly": True}), [], None),
        (workload(HOST, {"name": "another"}), [], None),
        (workload({"hostPath": {"path": "/srv/a", "type": "Socket"}}), [], None),
        (workload({"hostPath": {"path": "/dev/dri"}}), [], None),
        (workload({"hostPath": {"path": "/etc/localtime"}}), [], None),
        (workload({"nfs": {"server": "nas", "path": "/a"}}), [], ("NFS share nas:/a", "Unsupported")),
        (workload({"nfs": {"server": "nas", "path": "/a", "readOnly": True}}), [], None),
        (workload({"csi": {"driver": "d"}}), [], ("CSI volume /a", "Unsupported")),
        (workload({"csi": {"driver": "d", "readOnly": True}}), [], None),
        (workload({"emptyDir": {}}), [], None),
        (workload({"emptyDir": {}}, metadata=COMPOSE), [], ("anonymous volume /a", "Temporary")),
        (workload({"emptyDir": {"medium": "Memory"}}, metadata=COMPOSE), [], None),
        (workload({}, metadata={"annotations": {EPHEMERAL_PATHS: '["/b"]'}}), [], ("path /b", "Temporary")),
    ],
)
def test_each_kind_of_volume(web, others, found):
    view = holding(web, *others)
    for listed in (unprotected_data(view, web), all_unprotected(view)):
        assert [(each.place, each.reason) for each in listed] == ([found] if found else [])


def test_claim_that_nothing_mounts_is_named_and_lowers_the_count():
    coverage = backup_coverage(holding(TARGET, *foreign_claim(), *claimed("other", backup=BACKED_UP)), NOW)
    assert coverage["line"].startswith("1 of 2 up to date") and coverage["line"].endswith("1 cannot be backed up")
    assert [each["place"] for each in coverage["unprotected"]] == ["claim data"]


@pytest.mark.parametrize(
    ("objects", "hurts"),
    [
        ([TARGET, workload(HOST)], ["deployment shop/web"]),
        ([TARGET, *foreign_claim()], ["persistentvolumeclaim shop/data"]),
        ([workload(HOST)], []),
        ([TARGET, workload(HOST, kind="DaemonSet")], []),
        ([TARGET, workload(HOST, metadata=EXCLUDED), *excluded_claim()], []),
    ],
)
def test_only_a_gap_that_nobody_chose_is_a_problem(objects, hurts):
    assert [each.hurts for each in unprotected_problems(holding(*objects), NOW)] == hurts


def test_restore_of_the_cluster_state_names_it():
    view = holding(workload(HOST))
    (line,) = describe_volume_changes(view, view)
    assert line.startswith("host path /srv/a of deployment/web in shop") and "is in no backup" in line
