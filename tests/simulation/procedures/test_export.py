"""Tests of what an export for someone else leaves out."""

import base64
import json

import yaml

from orchestr8.api.images.builds import PAUSE_IMAGE
from orchestr8.master.notifications import channels
from tests.simulation.procedures.harness import simulated_cluster
from tests.simulation.procedures.shop import deploy


async def test_export_for_someone_else_omits_our_credentials_and_temporary_pods(tmp_path, autojump_clock):
    async with simulated_cluster(tmp_path, masters=1) as cluster:
        for name in ("keys", "login", "bucket -n kube-system", "chart -n kube-system"):
            await cluster.run(f"create secret generic {name} --from-literal password=1")
        for value in ("replaced", "present"):
            await cluster.run(deploy(cluster, "one", f"--env-from keys -e KEY={value}"))
        await cluster.run("create deployment chart -n kube-system --image registry.test/shop:one -- serve")
        await cluster.run("set env deploy/chart -n kube-system --from secret/chart")
        await cluster.run(f"create secret generic chat --type {channels.SECRET_TYPE} --from-literal url=x")
        await cluster.run("source add https://git.test/site.git --secret login --timeout 0")
        spec = {"containers": [{"name": "build", "image": PAUSE_IMAGE}], "schedulerName": "none"}
        for name, image in (("build-1", PAUSE_IMAGE), ("mine", "web:1"), ("node-debugger-w1-abcde", "web:1")):
            spec["containers"][0]["image"] = image
            pod = {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name}, "spec": spec}
            (tmp_path / "pod.json").write_text(json.dumps(pod))
            await cluster.run(f"apply -f {tmp_path}/pod.json")

        async def exported(arguments):
            await cluster.run(f"export {arguments} {tmp_path}/out.yaml")
            documents = list(yaml.safe_load_all((tmp_path / "out.yaml").read_text()))
            values = [each for each in documents if "-env-values-" in each["metadata"]["name"]]
            texts = (base64.b64decode(text) for each in values for text in each["data"].values())
            assert sorted(texts) == [b"one", b"present"]
            others = (each for each in documents if each not in values)
            return {each["metadata"]["name"] for each in others if each["kind"] in ("Secret", "Pod")}

        shop = {"keys", "shop-digest-key"}
        everything, theirs = await exported(""), await exported("--for-kubernetes")
        assert theirs == {*shop, "chart", "mine"}
        assert everything - theirs == {"login", "bucket", "chat"}
        assert await exported("--for-kubernetes -n default") == {*shop, "mine"}
        assert await exported("app/shop") == shop
