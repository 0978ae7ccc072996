"""Tests of the VolumeSnapshot API, data sources and growth, with kubectl on a real cluster."""

from __future__ import annotations

import json
import re
from pathlib import Path

from tests import ROOT
from tests.cluster.api import until
from tests.cluster.cluster import Cluster
from tests.cluster.space import Space
from tests.cluster.volumes.objects import claim, ended, event_when, gone, host, inside, node_of, runs, user, volume_of
from tests.support.problems.advice import fixes

GROUP = "snapshot.storage.k8s.io"
(EXAMPLE,) = re.findall(rf"```yaml\n(apiVersion: {GROUP}/.*?)```", (ROOT / "docs/guide/snapshots.md").read_text(), re.S)


@fixes("VolumeLayoutOutdated")
def test_a_snapshot_outlives_its_claim_and_restores_its_data(cluster: Cluster, space: Space, tmp_path: Path) -> None:
    def kubectl(*arguments: str) -> str:
        return cluster.kubectl("-n", space.name, *arguments)

    def take_snapshot(name: str, claim_name: str) -> None:
        (tmp_path / "snapshot.yaml").write_text(EXAMPLE.replace("before-import", name).replace("data-db-0", claim_name))
        kubectl("apply", "-f", str(tmp_path / "snapshot.yaml"))

    def why() -> str:
        return cluster.cli("why", "pvc/data", "-n", space.name, check=False)

    def size_kib() -> int:
        return int(inside(cluster, space, "writer", "df -Pk /data").splitlines()[-1].split()[1])

    space.create(claim("data", "64Mi", storageClassName="disk"), user("writer", "data"))
    runs(space, "writer")
    inside(cluster, space, "writer", "echo first > /data/file")
    take_snapshot("before", "data")
    kubectl("wait", "volumesnapshot/before", "--for=jsonpath={.status.readyToUse}=true", "--timeout=50s")
    assert kubectl("get", "volumesnapshot/before", "-o", "jsonpath={.status.restoreSize}").strip() == "64Mi"
    inside(cluster, space, "writer", "echo second > /data/file")

    space.create(
        claim("clone", "64Mi", dataSource={"kind": "PersistentVolumeClaim", "name": "data"}), user("cloned", "clone")
    )
    runs(space, "cloned")
    assert inside(cluster, space, "cloned", "cat /data/file") == "second"
    take_snapshot("impossible", "clone")
    event_when(space, "impossible", "SnapshotFailed", "volume move clone --class disk")

    before_kib = size_kib()
    kubectl("patch", "pvc/data", "-p", json.dumps({"spec": {"resources": {"requests": {"storage": "192Mi"}}}}))
    kubectl("wait", "pvc/data", "--for=jsonpath={.status.capacity.storage}=192Mi", "--timeout=50s")
    assert size_kib() >= before_kib + 128 * 1024

    bound = volume_of(space, "data")
    volume, node, path = bound["metadata"]["name"], host(cluster, node_of(bound)), bound["spec"]["local"]["path"]
    node.run(["chattr", "-C", f"{path}/.."])  # as an earlier release created it
    kubectl("annotate", "pv", volume, "test/changed=yes")  # a node checks the layout only when the volume changes
    advice = until("`why` names the conversion", why, holds=lambda text: "--convert" in text)
    ended(space, "writer", "cloned")
    (command,) = re.findall(r"orchestr8 (volume move .*--stop-pods)", advice)
    assert "converted data on" in cluster.cli(*command.split())
    until("the warning is gone", why, holds=lambda text: "keeps its data" in text and "--convert" not in text)
    assert node.run(["cat", f"{path}/file"]).stdout == "second\n"
    kubectl("delete", "pvc/data")
    gone(space, "PersistentVolumeClaim", "data")
    until("the volume is deleted", lambda: kubectl("get", "pv", "-o", "name"), holds=lambda left: volume not in left)

    source = {"apiGroup": GROUP, "kind": "VolumeSnapshot", "name": "before"}
    space.create(claim("restored", "64Mi", storageClassName="disk", dataSourceRef=source), user("reader", "restored"))
    runs(space, "reader")
    assert inside(cluster, space, "reader", "cat /data/file") == "first"

    kubectl("delete", "volumesnapshots", "--all")
    assert space.name not in kubectl("get", "volumesnapshotcontents", "-o", "json")
    assert inside(cluster, space, "reader", "cat /data/file") == "first"
    ended(space, "reader")
