"""Tests of what `--replace-keys` changes in a restored state, and what it leaves to the owner."""

from __future__ import annotations

import datetime as dt
import random

import msgspec
import pytest

from orchestr8.api.access.certificates import CertificateSigningRequest
from orchestr8.api.application import STORED_KIND, Application
from orchestr8.api.cluster.network_settings import NodeOverlay, WireGuardKey
from orchestr8.api.cluster.node import Node, NodeStatus
from orchestr8.api.core.configuration import ConfigMap, Secret
from orchestr8.api.core.namespace import Namespace
from orchestr8.api.meta import ObjectMeta, with_metadata
from orchestr8.api.operation import RELEASE, Operation, OperationSpec
from orchestr8.api.storage.backup_status import BACKUP_STATUS, CompletedBackup, VolumeBackupStatus
from orchestr8.api.storage.volume import RESTORE_PENDING
from orchestr8.api.well_known import BOOTSTRAP_TOKEN_SECRET, SERVICE_ACCOUNT_TOKEN_SECRET, TLS_SECRET
from orchestr8.applications.public_host import PUBLIC_NAME
from orchestr8.backup import key_sync, recovery_keys
from orchestr8.backup.restic.address import repository_password
from orchestr8.master.access.application_writers import sealed_writer, with_writer
from orchestr8.master.access.operation_requests import is_sealed, operations_in, sealed
from orchestr8.master.access.owners import Owner
from orchestr8.master.access.public_host import proxy_token
from orchestr8.master.cluster_backups.key_replacement import list_owner_tasks, replace_keys
from orchestr8.master.ingress import classic as ingress
from orchestr8.master.ingress.acme.certificate_orders import HOSTS_ANNOTATION
from orchestr8.master.sources import record
from orchestr8.master.sources.spec import SourceSpec
from orchestr8.master.state.batches import put
from orchestr8.master.state.concealment import conceal, reveal
from orchestr8.master.volume_rules.backup_target import read_target, target_repository, target_writes
from orchestr8.master.volume_rules.former_targets import address_for_key
from orchestr8.util.names import NameGenerator
from tests.support.backup.build import KEY, NOW, OTHER_KEY
from tests.support.store.build import filled, run, txn
from tests.support.volumes import objects

ADDRESS, NAMES = "s3://bucket/home?endpoint=https://s3.test", NameGenerator(random.Random(1))
OWNER = Owner("ann", (), "", NOW)


def cluster(*stored):
    state = filled(*(Namespace(metadata=ObjectMeta(name=each, uid=each)) for each in ("kube-system", "shop")), *stored)
    run(state, key_sync.publish_key(state.view(), KEY, "key", NOW))
    run(state, txn(*target_writes(state.view(), ADDRESS, {"AWS_ACCESS_KEY_ID": "a"}, NAMES, NOW)))
    return state


def secret(name, namespace="kube-system", kind="Opaque", field="token", **annotations):
    metadata = ObjectMeta(name=name, namespace=namespace, annotations=annotations)
    return Secret(metadata=metadata, type=kind, data={field: b"known"})


def test_each_secret_is_replaced_or_listed():
    overlay = NodeOverlay(keys=(WireGuardKey(public_key="known"),))
    state = cluster(
        secret("bootstrap-token-a", kind=BOOTSTRAP_TOKEN_SECRET),
        secret("ci", "shop", SERVICE_ACCOUNT_TOKEN_SECRET),
        *map(secret, (PUBLIC_NAME, ingress.CA_SEED, ingress.ACCOUNT, "replication-pv", "git.shop.login")),
        secret(ingress.CA_SEED, "shop"),
        secret("bought", "shop", TLS_SECRET),
        secret("ordered", "shop", TLS_SECRET, **{ingress.MADE_BY_ACME: "url", HOSTS_ANNOTATION: "shop.test"}),
        objects.volume("pv", on="w1"),
        CertificateSigningRequest(metadata=ObjectMeta(name="approved")),
        Node(metadata=ObjectMeta(name="w1"), status=NodeStatus(overlay=overlay)),
    )
    spec = SourceSpec(url="https://git.test/shop.git", secret="login")
    source = record.Source(namespace="shop", name="site", id="1", spec=spec, owner=OWNER, webhook_digest="known")
    run(state, record.write(state.view(), source, "source"))
    tasks = list_owner_tasks(state.view())
    replace_keys(state, OTHER_KEY, NAMES, NOW)

    view = state.view()
    assert {name: advice.partition(";")[0] for name, advice in tasks.secrets.items()} == {
        "kube-system/git.shop.login": "git login",
        "kube-system/orchestr8-backup-target": "the backup target's keys",
        "shop/bought": "TLS key",
        f"shop/{ingress.CA_SEED}": "",
    }
    known = (each.metadata for each in view.list(Secret) if b"known" in each.data.values())
    assert {f"{each.namespace}/{each.name}" for each in known} - tasks.secrets.keys() == {"shop/ordered"}
    assert view.get(Secret, "shop", "ordered").metadata.annotations[HOSTS_ANNOTATION] == "", "it is ordered again"
    assert proxy_token(view) and view.get(Secret, "shop", "ci") and key_sync.shared_key(view) == OTHER_KEY
    assert not view.list(CertificateSigningRequest) and not view.get(Node, "", "w1").status.overlay.keys
    assert [each.webhook_digest for each in record.all_sources(view)] == [""] and len(tasks.webhooks) == 1


def test_concealed_values_and_valid_seals_survive_and_forged_seals_stay_invalid():
    state = cluster()
    view = state.view()
    nested = conceal(view, {"inner": conceal(view, "password", "1")}, "2", compress=True)
    lookalike = ConfigMap(metadata=ObjectMeta(name="c", namespace="shop"), data={"a": nested[:30], "b": nested[:-8]})
    run(state, txn(put(lookalike)))
    for name in ("forged", "valid"):
        metadata = ObjectMeta(name=name, namespace="shop", uid=name)
        operation = Operation.new(metadata, OperationSpec(type=RELEASE)).with_status(state=nested, seal="forged")
        application = with_writer(view if name == "valid" else filled().view(), Application.new(metadata), OWNER)
        run(state, txn(put((sealed(view, operation) if name == "valid" else operation).obj), put(application.obj)))
    replace_keys(state, OTHER_KEY, NAMES, NOW)

    view = state.view()
    forged, valid = operations_in(view)
    assert is_sealed(view, valid) and not is_sealed(view, forged)
    assert reveal(view, reveal(view, valid.status.state, dict)["inner"], str) == "password"
    writers = [sealed_writer(view, Application.of(each.obj)) for each in view.stored_list(STORED_KIND)]
    assert [each and each.owner for each in writers] == [None, OWNER]
    assert view.get(ConfigMap, "shop", "c").data == lookalike.data


THIRD_KEY = recovery_keys.new(random.Random(3))
ADDRESSES = {KEY: ADDRESS, **{each: address_for_key(ADDRESS, each) for each in (OTHER_KEY, THIRD_KEY)}}


@pytest.mark.parametrize(
    ("is_pending", "backed_up_with", "age_days", "expected"),
    [
        (True, KEY, 1, KEY),
        (True, OTHER_KEY, 1, OTHER_KEY),
        (True, THIRD_KEY, 1, THIRD_KEY),
        (True, None, 1, OTHER_KEY),
        (True, None, -1, THIRD_KEY),
        (False, KEY, 1, THIRD_KEY),
    ],
)
def test_only_a_waiting_volume_uses_the_directory_of_a_former_key(is_pending, backed_up_with, age_days, expected):
    annotations = {RESTORE_PENDING: "latest"} if is_pending else {}
    if backed_up_with:
        status = VolumeBackupStatus(target=ADDRESSES[backed_up_with], last=CompletedBackup(id="a", at=NOW))
        annotations[BACKUP_STATUS] = msgspec.json.encode(status).decode()
    created_at, claim = NOW - dt.timedelta(days=age_days), objects.claim(volume="pv")
    volume = with_metadata(objects.volume("pv", on="w1"), annotations=annotations, creation_timestamp=created_at)
    state, path = cluster(claim, volume), f"volumes/{claim.metadata.namespace}/{claim.metadata.name}"
    for key in (OTHER_KEY, THIRD_KEY):
        replace_keys(state, key, NAMES, NOW)
    assert read_target(state.view()).address == f"s3://bucket/home/key-{THIRD_KEY.id[:8]}?endpoint=https://s3.test"
    repository = target_repository(state.view(), path)
    assert (repository.address, repository.password) == (
        ADDRESSES[expected],
        repository_password(expected.secret, path),
    )
