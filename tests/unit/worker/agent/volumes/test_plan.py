"""Tests of volume plans: host requirements, generated files and container mounts."""

from __future__ import annotations

import datetime as dt
from typing import Any

import msgspec
import pytest

from orchestr8.api.cluster.node_settings import NodeSettings
from orchestr8.api.cluster.settings import ClusterSettings, ClusterSettingsSpec
from orchestr8.api.core.configuration import ConfigMap, Secret
from orchestr8.api.meta import ObjectMeta, ObjectReference, with_metadata
from orchestr8.api.pods.pod import (
    ConfigMapProjection,
    ConfigMapVolumeSource,
    DownwardAPIProjection,
    DownwardAPIVolumeFile,
    DownwardAPIVolumeSource,
    EmptyDirVolumeSource,
    HostPathVolumeSource,
    KeyToPath,
    NFSVolumeSource,
    ObjectFieldSelector,
    PersistentVolumeClaimVolumeSource,
    PodSecurityContext,
    ProjectedVolumeSource,
    ResourceFieldSelector,
    ResourceRequirements,
    SecretProjection,
    SecretVolumeSource,
    Volume,
    VolumeMount,
    VolumeProjection,
)
from orchestr8.api.storage import volume as storage
from orchestr8.api.storage.claim import PersistentVolumeClaim, PersistentVolumeClaimSpec, PersistentVolumeClaimStatus
from orchestr8.api.storage.volume import LocalVolumeSource, PersistentVolume, PersistentVolumeSpec
from orchestr8.worker.agent.assignments import Assignments
from orchestr8.worker.agent.environment import ConfigMissing
from orchestr8.worker.agent.host.base import VolumeFile
from orchestr8.worker.agent.host.volumes.base import NfsShare, VolumeFailed
from orchestr8.worker.agent.volumes import plan
from orchestr8.worker.agent.volumes.pod_volumes import resolve_mounts
from tests.support.agent.world import container, pod

CONF = ConfigMap(metadata=ObjectMeta(name="conf", namespace="default"), data={"a": "1", "b": "2"})
KEY = Secret(metadata=ObjectMeta(name="key", namespace="default"), data={"token": b"s3cret"})
KNOWN = Assignments(objects={("ConfigMap", "default", "conf"): CONF, ("Secret", "default", "key"): KEY})


def planned(*wanted: Volume) -> list[object]:
    return list(plan.plan(pod(volumes=wanted), KNOWN, {"memory": "8Gi"}))


def test_host_path_is_confined_to_its_allowed_prefix() -> None:
    settings = ClusterSettings(spec=ClusterSettingsSpec(nodes=NodeSettings(host_path_prefixes=("/srv",))))
    known = Assignments(objects={("ClusterSettings", "", "cluster"): settings})
    volumes = tuple(
        Volume(name=name, host_path=HostPathVolumeSource(path=path))
        for name, path in (("a", "/srv//a"), ("b", "/srv/b"), ("old", "/etc"))
    )
    shows = container(volume_mounts=(VolumeMount(name="b", mount_path="/b", mount_propagation="Bidirectional"),))
    assert plan.plan(pod(volumes=volumes, containers=(shows,)), known, {}) == [
        plan.HostPath(name="a", path="/srv/a", kind="", prefix="/srv"),
        plan.HostPath(name="b", path="/srv/b", kind=""),
        plan.HostPath(name="old", path="/etc", kind=""),
    ]


def test_volumes_become_directories_and_files_with_their_modes() -> None:
    items = (KeyToPath(key="a", path="sub/a.conf", mode=0o600),)
    assert planned(
        Volume(name="scratch", empty_dir=EmptyDirVolumeSource(medium="Memory", size_limit="1Mi")),
        Volume(name="conf", config_map=ConfigMapVolumeSource(name="conf", items=items)),
        Volume(name="key", secret=SecretVolumeSource(secret_name="key", default_mode=0o400)),
        Volume(name="bare"),
    ) == [
        plan.EmptyDir(name="scratch", in_memory=True, size_bytes=1 << 20),
        plan.GeneratedFiles(name="conf", files={"sub/a.conf": VolumeFile(b"1", 0o600)}, secret=False),
        plan.GeneratedFiles(name="key", files={"token": VolumeFile(b"s3cret", 0o400)}, secret=True),
        plan.EmptyDir(name="bare", in_memory=False, size_bytes=0),
    ]


def test_missing_source_blocks_the_pod_unless_optional() -> None:
    with pytest.raises(ConfigMissing, match='secret "none" not found'):
        planned(Volume(name="v", secret=SecretVolumeSource(secret_name="none")))
    with pytest.raises(ConfigMissing, match="references non-existent config key: z"):
        planned(Volume(name="v", config_map=ConfigMapVolumeSource(name="conf", items=(KeyToPath(key="z", path="z"),))))
    optional = Volume(name="v", config_map=ConfigMapVolumeSource(name="none", optional=True))
    assert planned(optional) == [plan.GeneratedFiles(name="v", files={}, secret=False)]


@pytest.mark.parametrize("path", ["/etc/passwd", "../up", "a/../../b", ""])
def test_paths_cannot_escape_a_volume(path: str) -> None:
    items = (KeyToPath(key="a", path=path),)
    with pytest.raises(VolumeFailed):
        planned(Volume(name="v", config_map=ConfigMapVolumeSource(name="conf", items=items)))
    mount = VolumeMount(name="v", mount_path="/v", sub_path=path or "..")
    with pytest.raises(VolumeFailed):
        resolve_mounts(pod(), container(volume_mounts=(mount,)), {"v": "/host/v"}, {})


def test_error_names_the_undefined_volume_of_a_mount() -> None:
    with pytest.raises(VolumeFailed, match="'gone'"):
        resolve_mounts(pod(), container(volume_mounts=(VolumeMount(name="gone", mount_path="/x"),)), {}, {})


def test_config_map_volume_is_mounted_read_only() -> None:
    conf, own = (
        Volume(name="conf", config_map=ConfigMapVolumeSource(name="conf")),
        Volume(name="own", empty_dir=EmptyDirVolumeSource()),
    )
    main = container(
        volume_mounts=(VolumeMount(name="conf", mount_path="/c"), VolumeMount(name="own", mount_path="/o"))
    )
    mounts = resolve_mounts(pod(volumes=(conf, own)), main, {"conf": "/host/c", "own": "/host/o"}, {})
    assert [(mount.target, mount.read_only) for mount in mounts] == [("/c", True), ("/o", False)]


def files(volume: Volume, **spec: Any) -> dict[str, VolumeFile]:
    (volume_plan,) = plan.plan(pod(volumes=(volume,), **spec), KNOWN, {"memory": "8Gi", "cpu": "4"})
    assert isinstance(volume_plan, plan.GeneratedFiles)
    return dict(volume_plan.files)


def test_a_projected_volume_joins_its_sources_in_memory() -> None:
    sources = (
        VolumeProjection(config_map=ConfigMapProjection(name="conf", items=(KeyToPath(key="a", path="conf/a"),))),
        VolumeProjection(secret=SecretProjection(name="key")),
        VolumeProjection(secret=SecretProjection(name="none", optional=True)),
        VolumeProjection(
            downward_api=DownwardAPIProjection(
                items=(DownwardAPIVolumeFile(path="name", field_ref=ObjectFieldSelector(field_path="metadata.name")),)
            )
        ),
    )
    volume = Volume(name="v", projected=ProjectedVolumeSource(sources=sources, default_mode=0o440))
    assert {path: (file.data, file.mode) for path, file in files(volume).items()} == {
        "conf/a": (b"1", 0o440),
        "token": (b"s3cret", 0o440),
        "name": (b"web", 0o440),
    }
    (volume_plan,) = planned(volume)
    assert isinstance(volume_plan, plan.GeneratedFiles) and volume_plan.secret


def test_downward_api_exposes_labels_and_resources() -> None:
    items = (
        DownwardAPIVolumeFile(path="labels", field_ref=ObjectFieldSelector(field_path="metadata.labels")),
        DownwardAPIVolumeFile(path="app", field_ref=ObjectFieldSelector(field_path="metadata.labels['app']")),
        DownwardAPIVolumeFile(
            path="cpu",
            mode=0o400,
            resource_field_ref=ResourceFieldSelector(container_name="main", resource="limits.cpu", divisor="1m"),
        ),
    )
    main = container(resources=ResourceRequirements(limits={"cpu": "250m"}))
    annotated_pod = with_metadata(
        pod(volumes=(Volume(name="v", downward_api=DownwardAPIVolumeSource(items=items)),), containers=(main,)),
        labels={"tier": "front", "app": 'a"b'},
    )
    (volume_plan,) = plan.plan(annotated_pod, KNOWN, {})
    assert isinstance(volume_plan, plan.GeneratedFiles)
    assert volume_plan.files["labels"].data == b'app="a\\"b"\ntier="front"'
    assert volume_plan.files["app"].data == b'a"b'
    assert (volume_plan.files["cpu"].data, volume_plan.files["cpu"].mode) == (b"250", 0o400)


def test_generated_files_are_owned_and_readable_by_fs_group() -> None:
    volume = Volume(name="v", secret=SecretVolumeSource(secret_name="key", default_mode=0o400, default_user=7))
    (file,) = files(volume, security_context=PodSecurityContext(fs_group=2000)).values()
    assert (file.mode, file.uid, file.gid) == (0o440, 7, 2000)


def test_memory_empty_dir_is_capped_at_the_pods_memory_limit() -> None:
    volume = Volume(name="v", empty_dir=EmptyDirVolumeSource(medium="Memory", size_limit="1Gi"))
    main = container(resources=ResourceRequirements(limits={"memory": "64Mi"}))
    (volume_plan,) = plan.plan(pod(volumes=(volume,), containers=(main,)), KNOWN, {"memory": "8Gi"})
    assert isinstance(volume_plan, plan.EmptyDir) and volume_plan.size_bytes == 64 << 20


def test_nfs_volume_becomes_an_nfs_mount() -> None:
    assert planned(Volume(name="v", nfs=NFSVolumeSource(server="files", path="/srv", read_only=True))) == [
        plan.NfsMount(name="v", share=NfsShare(server="files", path="/srv", read_only=True))
    ]


# -- claims ---------------------------------------------------------------------------------------------------

CLAIM = PersistentVolumeClaim(
    metadata=ObjectMeta(name="data", namespace="default", uid="uid-claim"),
    spec=PersistentVolumeClaimSpec(access_modes=("ReadWriteOnce",), volume_name="pv"),
    status=PersistentVolumeClaimStatus(phase="Bound"),
)
USE = Volume(name="v", persistent_volume_claim=PersistentVolumeClaimVolumeSource(claim_name="data"))


def of(**source: Any) -> PersistentVolume:
    reference = ObjectReference(namespace="default", name="data", uid="uid-claim")
    return PersistentVolume(metadata=ObjectMeta(name="pv"), spec=PersistentVolumeSpec(claim_ref=reference, **source))


def knowing(*objects: Any) -> Assignments:
    return Assignments(objects={(each.kind, each.metadata.namespace, each.metadata.name): each for each in objects})


def mine(volume: PersistentVolume, *marks: str) -> PersistentVolume:
    annotations = {storage.PROVISIONED_BY: storage.PROVISIONER, **dict.fromkeys(marks, "yes")}
    return with_metadata(volume, annotations=annotations)


@pytest.mark.parametrize(
    ("volume", "need"),
    [
        (
            of(host_path=HostPathVolumeSource(path="/srv", type="Directory")),
            plan.HostPath(name="v", path="/srv", kind="Directory"),
        ),
        (of(local=LocalVolumeSource(path="/disk")), plan.LocalVolumeDirectory(name="v", path="/disk", read_only=False)),
        (of(local=LocalVolumeSource(path="disk")), plan.LocalVolumeDirectory(name="v", path="/disk", read_only=False)),
        (
            mine(of(local=LocalVolumeSource(path="/x"))),
            plan.ProvisionedDirectory(name="v", volume="pv", uid="", made=False, read_only=False),
        ),
        (
            mine(of(local=LocalVolumeSource(path="/x")), storage.DIRECTORY_CREATED),
            plan.ProvisionedDirectory(name="v", volume="pv", uid="", made=True, read_only=False),
        ),
        (
            of(nfs=NFSVolumeSource(server="files", path="/srv"), mount_options=("hard", "nfsvers=4.1")),
            plan.NfsMount(name="v", share=NfsShare(server="files", path="/srv", options=("hard", "nfsvers=4.1"))),
        ),
    ],
)
def test_claim_resolves_to_its_volume_source(volume: PersistentVolume, need: plan.VolumeNeed) -> None:
    assert plan.plan(pod(volumes=(USE,)), knowing(CLAIM, volume), {}) == [need]
    relabelled = plan.created_volumes(pod(volumes=(USE,)), knowing(CLAIM, volume))
    assert relabelled == ({"v"} if isinstance(need, plan.ProvisionedDirectory) else set())


def test_only_volumes_that_the_node_creates_are_relabelled_for_selinux() -> None:
    volumes = (
        Volume(name="scratch"),
        Volume(name="settings", config_map=ConfigMapVolumeSource(name="settings")),
        Volume(name="host", host_path=HostPathVolumeSource(path="/etc")),
        Volume(name="share", nfs=NFSVolumeSource(server="files", path="/srv")),
    )
    assert plan.created_volumes(pod(volumes=volumes), knowing()) == {"scratch", "settings"}


LOCAL = of(local=LocalVolumeSource(path="/disk"))


@pytest.mark.parametrize(
    ("objects", "why"),
    [
        ([], 'persistentvolumeclaim "data" not found'),
        ([msgspec.structs.replace(CLAIM, status=PersistentVolumeClaimStatus(phase="Pending"))], "not bound"),
        ([CLAIM], 'persistentvolume "pv" is not known to this node yet'),
        ([with_metadata(CLAIM, uid="another"), LOCAL], "is not bound to claim"),
        ([CLAIM, with_metadata(LOCAL, annotations={storage.BUSY: "2030"})], "is being moved or restored"),
    ],
)
def test_claim_without_a_usable_volume_is_pending(objects: list[Any], why: str) -> None:
    with pytest.raises(plan.VolumePending, match=why):
        plan.plan(pod(volumes=(USE,)), knowing(*objects), {})


def test_read_write_once_pod_rejects_a_second_pod() -> None:
    alone = msgspec.structs.replace(CLAIM, spec=msgspec.structs.replace(CLAIM.spec, access_modes=("ReadWriteOncePod",)))
    noon = dt.datetime(2026, 1, 1, 12, tzinfo=dt.UTC)
    first = with_metadata(pod(volumes=(USE,)), name="first", uid="1", creation_timestamp=noon)
    second = with_metadata(pod(volumes=(USE,)), name="second", uid="2", creation_timestamp=noon + dt.timedelta(1))
    known = knowing(alone, LOCAL, first, second)
    assert plan.plan(first, known, {})
    with pytest.raises(VolumeFailed, match=r'ReadWriteOncePod .* "first"'):
        plan.plan(second, known, {})
    assert plan.plan(second, known, {}, prepared=["2"]), "who has it keeps it, whoever is older"
    with pytest.raises(VolumeFailed, match='"second"'):
        plan.plan(first, known, {}, prepared=["2"])


def test_sub_path_expr_is_expanded_and_validated() -> None:
    mount = VolumeMount(name="v", mount_path="/v", sub_path_expr="$(POD)/logs")
    (resolved,) = resolve_mounts(pod(), container(volume_mounts=(mount,)), {"v": "/host/v"}, {"POD": "web-0"})
    assert resolved.sub_path == "web-0/logs"
    with pytest.raises(VolumeFailed, match="undefined variable"):
        resolve_mounts(pod(), container(volume_mounts=(mount,)), {"v": "/host/v"}, {})
    with pytest.raises(VolumeFailed, match="relative path"):
        resolve_mounts(pod(), container(volume_mounts=(mount,)), {"v": "/host/v"}, {"POD": ".."})


@pytest.mark.parametrize(
    ("asked", "got"), [(None, "rprivate"), ("HostToContainer", "rslave"), ("Bidirectional", "rshared")]
)
def test_mount_propagation_is_translated(asked: str | None, got: str) -> None:
    mount = VolumeMount(name="v", mount_path="/v", mount_propagation=asked)
    (resolved,) = resolve_mounts(pod(), container(volume_mounts=(mount,)), {"v": "/host/v"}, {})
    assert resolved.propagation == got
