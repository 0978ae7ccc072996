"""Workers, cron jobs and consoles cannot write where only the main container has a volume."""

from __future__ import annotations

import json

import trio
import yaml

from orchestr8.api.workloads.replicas import Deployment
from tests.simulation.procedures.harness import simulated_cluster
from tests.simulation.procedures.shop import deploy, settled_spec

INHERITED = "orchestr8.io/inherited"


def mounts_in(pod_spec):
    return {
        each["mountPath"]: each.get("readOnly", False) for each in pod_spec["containers"][0].get("volumeMounts", ())
    }


async def read(cluster, target):
    spec = json.loads(await cluster.run(f"get {target} -o json"))
    return spec["spec"].get("jobTemplate", spec)["spec"]["template"]


async def test_every_derived_pod_has_read_only_paths(tmp_path, autojump_clock):
    async with simulated_cluster(tmp_path, masters=1) as cluster:
        await cluster.run(deploy(cluster, "v1"))
        await cluster.run("create deployment early --from app/shop -- work")
        await cluster.run(deploy(cluster, "v1", "--volume /data"))
        assert mounts_in((await read(cluster, "deploy/early"))["spec"]) == {"/data": True}

        await cluster.run(deploy(cluster, "v2", "--ephemeral-path /tmp", volumes=("/data/db", "/srv", "/tmp")))
        await cluster.run("create cronjob mail --from app/shop --schedule @yearly -- send")
        workers = [{"name": name, "command": ["work"]} for name in ("early", "edited")]
        await settled_spec(cluster)
        await cluster.patch("app shop", workers=workers)
        await settled_spec(cluster)
        pods = [await read(cluster, each) for each in ("deploy/early", "deploy/edited", "cronjob/mail")]
        pods.append(yaml.safe_load(await cluster.run("run console --from app/shop --dry-run -o yaml")))
        for pod in pods:
            assert mounts_in(pod["spec"]) == {"/data": True, "/data/db": True, "/srv": True}
            assert all(each.keys() == {"name", "emptyDir"} for each in pod["spec"]["volumes"])
            assert len(pod["metadata"]["annotations"]["orchestr8.io/fill-from-image"].split(",")) == 2
        await cluster.run(f"drain {cluster.pods('early-')[0].spec.node_name} --pod-selector app=early")

        await cluster.run("uncordon w1 w2")
        await cluster.run(deploy(cluster, "v2", "--ephemeral-path /tmp --ephemeral-path /srv", volumes=("/srv",)))
        assert mounts_in((await read(cluster, "cronjob/mail"))["spec"]) == {"/data": True, "/data/db": True}


async def test_an_upgrade_restarts_no_worker_and_its_own_volume_stays(tmp_path, autojump_clock):
    async with simulated_cluster(tmp_path, masters=1) as cluster:
        await cluster.run(deploy(cluster, "v1", "--volume /data", volumes=("/srv",)))
        worker = yaml.safe_load(await cluster.run("create deployment old --from app/shop --dry-run -o yaml -- work"))
        template = worker["spec"]["template"]
        record = json.loads(template["metadata"]["annotations"][INHERITED])
        del record["read_only"]
        template["metadata"]["annotations"] = {INHERITED: json.dumps(record)}
        template["spec"]["volumes"] = [{"name": "scratch", "emptyDir": {}}]
        template["spec"]["containers"][0]["volumeMounts"] = [{"name": "scratch", "mountPath": "/srv"}]
        await cluster.apply(worker)
        await trio.sleep(30)
        assert cluster.view.get(Deployment, "default", "old").metadata.generation == 1

        await cluster.run(deploy(cluster, "v1", volumes=("/srv",)))
        assert mounts_in((await read(cluster, "deploy/old"))["spec"]) == {"/srv": False, "/data": True}
