"""The classes of objects that come from k3s."""

from __future__ import annotations

import json

from tests.simulation.procedures.harness import simulated_cluster


def objects(storage, ingress):
    claim = {
        "storageClassName": storage,
        "accessModes": ["ReadWriteOnce"],
        "resources": {"requests": {"storage": "1Mi"}},
    }
    site = {"ingressClassName": ingress, "rules": [{"host": f"{ingress}.test"}]}
    yield {"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {"name": storage}, "spec": claim}
    yield {"apiVersion": "networking.k8s.io/v1", "kind": "Ingress", "metadata": {"name": ingress}, "spec": site}


async def test_default_classes_are_provided_and_others_are_named(tmp_path, autojump_clock):
    async with simulated_cluster(tmp_path, masters=1) as cluster:
        spec = {
            "containers": [{"name": "c", "image": cluster.push("registry.test/shop:1")}],
            "volumes": [{"name": "v", "persistentVolumeClaim": {"claimName": "local-path"}}],
        }
        pod = {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "user"}, "spec": spec}
        text = "".join(map(json.dumps, (*objects("local-path", "traefik"), *objects("longhorn", "kong"), pod)))
        result = await cluster.attempt("import -", text)
        assert "7 created" in result.stdout and result.stderr.count("does not exist") == 2, result.output
        await cluster.run("wait pod/user --for condition=Ready")
        assert "orchestr8.io/ingress" in await cluster.run("get ingressclass traefik")
        for name, missing in (("pvc/longhorn", "StorageClass longhorn"), ("ingress/kong", "IngressClass kong")):
            assert missing in result.stderr and missing in (await cluster.attempt(f"why {name}")).output
