"""Tests of which writes the backup target needs, and which of them are revocations."""

from __future__ import annotations

import datetime as dt

import msgspec
import pytest

from orchestr8.api.access.rbac import PolicyRule, Role, RoleBinding, Subject
from orchestr8.api.cluster.node import Lease, LeaseSpec, Node
from orchestr8.api.core.configuration import Secret
from orchestr8.api.core.namespace import Namespace
from orchestr8.api.core.service_account import ServiceAccount
from orchestr8.api.fields import change
from orchestr8.api.meta import ObjectMeta, with_metadata
from orchestr8.api.storage.backup_status import BACKUP_STATUS
from orchestr8.api.well_known import BOOTSTRAP_TOKEN_SECRET
from orchestr8.master.access import trust_record
from orchestr8.master.access.trust_record import Record
from orchestr8.master.cluster_backups.state_changes import is_revocation, needs_copy
from orchestr8.master.state.record_keys import LOGOUTS, NOTIFIED_PREFIX
from orchestr8.master.volume_rules.backup_target import TARGET_KEY
from orchestr8.rpc.service import PeerCertificate
from tests.support.store.build import config_map, delete, filled, pod, put, run, txn
from tests.support.volumes import objects

META, NOW = ObjectMeta(name="a", namespace="shop"), dt.datetime(2027, 1, 8, tzinfo=dt.UTC)
JO, KIM = Subject(kind="User", name="jo"), Subject(kind="User", name="kim")
READ, WRITE = PolicyRule(verbs=("get",)), PolicyRule(verbs=("update",))
NODE, NAMESPACE = Node(metadata=ObjectMeta(name="w1")), Namespace(metadata=ObjectMeta(name="shop"))
POD, VOLUME = pod("p"), objects.volume("pv", on="w1")
CI, AUTOSCALER = "system:serviceaccount:shop:ci", "system:serviceaccount:kube-system:horizontal-pod-autoscaler"
IGNORED, COPIED, URGENT = (False, False), (True, False), (True, True)


def trust(**fields):
    metadata = ObjectMeta(name=trust_record.KEY.name, namespace=trust_record.KEY.namespace)
    return Secret(metadata=metadata, data={"record": msgspec.json.encode(Record(**fields))})


def binding(*subjects):
    return RoleBinding(metadata=META, subjects=subjects)


CASES = {
    "a user's edit": ("jo", config_map("c", a="1"), config_map("c", a="2"), COPIED),
    "a script's deploy": (CI, None, POD, COPIED),
    "a user's deletion": ("jo", POD, None, COPIED),
    "a new node": ("", None, NODE, COPIED),
    "a certificate that the cluster has ordered": ("", None, Secret(metadata=META), COPIED),
    "a setting that a route stores": ("", None, config_map("orchestr8-upgrade", "kube-system"), COPIED),
    "a granted role": ("jo", binding(JO), binding(JO, KIM), COPIED),
    "a wider role": ("jo", Role(metadata=META, rules=(READ,)), Role(metadata=META, rules=(READ, WRITE)), COPIED),
    "a new kubeconfig": ("", trust(), trust(issued=(PeerCertificate("jo", ()),)), COPIED),
    "a deleted password": ("jo", Secret(metadata=META), None, COPIED),
    "a controller's pod": ("", None, POD, IGNORED),
    "a cron job's finished pod": ("", POD, None, IGNORED),
    "a trial restore": ("system:volume-backup", None, POD, IGNORED),
    "autoscaling": (AUTOSCALER, config_map("c", a="1"), config_map("c", a="2"), IGNORED),
    "an operator's status": (CI, POD, change(POD, status=change(POD.status, phase="Running")), IGNORED),
    "a lease": (CI, Lease(metadata=META), Lease(metadata=META, spec=LeaseSpec(holder_identity="b")), IGNORED),
    "a volume's backup": ("", VOLUME, with_metadata(VOLUME, annotations={BACKUP_STATUS: "{}"}), IGNORED),
    "an alert": ("", None, config_map(f"{NOTIFIED_PREFIX}1", "kube-system"), IGNORED),
    "an outage of the target": ("", None, config_map(TARGET_KEY.name, "kube-system"), IGNORED),
    "a revoked certificate": ("", trust(), trust(revoked={"jo": 1}), URGENT),
    "the first revoked certificate": ("", None, trust(revoked={"jo": 1}), URGENT),
    "a removed subject": ("jo", binding(JO, KIM), binding(JO), URGENT),
    "a deleted binding": ("jo", binding(JO), None, URGENT),
    "a narrower role": ("jo", Role(metadata=META, rules=(READ, WRITE)), Role(metadata=META, rules=(READ,)), URGENT),
    "a deleted service account": ("jo", ServiceAccount(metadata=META), None, URGENT),
    "a deleted join token": ("jo", Secret(metadata=META, type=BOOTSTRAP_TOKEN_SECRET), None, URGENT),
    "a deleted node": ("jo", NODE, None, URGENT),
    "a terminating namespace": ("jo", NAMESPACE, with_metadata(NAMESPACE, deletion_timestamp=NOW), URGENT),
    "a logout": ("", None, config_map(LOGOUTS.name, "kube-system", login="1"), URGENT),
}


@pytest.mark.parametrize(("author", "before", "after", "expected"), CASES.values(), ids=CASES)
def test_changes_are_ignored_copied_or_urgent(author, before, after, expected):
    state = filled(*filter(None, [before]))
    revision = state.revision
    run(state, msgspec.structs.replace(txn(put(after) if after else delete(before)), author=author))
    (write,) = state.view().changes_since(revision, 2)
    assert (needs_copy(write), is_revocation(write)) == expected
