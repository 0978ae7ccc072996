"""Tests of loading `orchestr8 export` output into orchestr8 and Kubernetes, with `import` and with kubectl."""

import json
import subprocess
import sys
from functools import partial
from pathlib import Path

import pytest
import trio
import yaml

from tests.cluster.api import until
from tests.support.apiserver.kubectl import kubectl_for
from tests.support.cli.history import typed
from tests.support.history.cluster import HistoryApi, establish_definitions

POD = "{containers: [{name: c, image: i}], serviceAccountName: robot, restartPolicy: %s}"
CLAIM = "{accessModes: [ReadWriteOnce], storageClassName: local, resources: {requests: {storage: 1Gi}}}"
WORKLOAD = "selector: {matchLabels: {a: b}}, template: {metadata: {labels: {a: b}}, spec: %s}" % (POD % "Always")
SCHEMA = "{openAPIV3Schema: {type: object, properties: {legs: {type: integer}}}}"
OBJECTS = f"""
- [v1, Namespace, NS]
- [apiextensions.k8s.io/v1, CustomResourceDefinition, pets.NS.example.com, {{spec: {{group: NS.example.com,
   scope: Namespaced, names: {{plural: pets, kind: Pet}},
   versions: [{{name: v1, served: true, storage: true, schema: {SCHEMA}}}]}}}}]
- [v1, ServiceAccount, robot]
- [v1, Secret, key, {{stringData: {{password: "yes"}}}}]
- [v1, ConfigMap, texts, {{data: {{a: "on", b: "0o17", c: "x\\n---\\n# end of the export\\n", d: "\\e[2J\\u202e"}}}}]
- [rbac.authorization.k8s.io/v1, Role, reader, {{rules: [{{apiGroups: [""], resources: [pods], verbs: [get]}}]}}]
- [v1, PersistentVolumeClaim, data, {{spec: {CLAIM}}}]
- [v1, Service, headless, {{spec: {{clusterIP: None, selector: {{a: b}}}}}}]
- [v1, Service, web, {{spec: {{selector: {{a: b}}, ports: [{{port: 80}}]}}}}]
- [batch/v1, CronJob, nightly, {{spec: {{schedule: "@daily",
   jobTemplate: {{spec: {{template: {{spec: {POD % "Never"}}}}}}}}}}}]
- [apps/v1, DaemonSet, agent, {{spec: {{{WORKLOAD}}}}}]
- [apps/v1, Deployment, web, {{spec: {{{WORKLOAD}}}}}]
- [batch/v1, Job, once, {{spec: {{template: {{spec: {POD % "Never"}}}}}}}]
- [v1, Pod, bare, {{spec: {POD % "Always"}}}]
- [apps/v1, StatefulSet, db, {{spec: {{{WORKLOAD}, volumeClaimTemplates: [{{metadata: {{name: d}}, spec: {CLAIM}}}]}}}}]
- [NS.example.com/v1, Pet, tom, {{legs: 4}}]
- [v1, ResourceQuota, quota, {{spec: {{hard: {{services: "9"}}}}}}]
"""


def objects(namespace):
    for api_version, kind, name, *rest in yaml.safe_load(OBJECTS.replace("NS", namespace)):
        metadata = {"name": name} | (
            {} if kind in ("Namespace", "CustomResourceDefinition") else {"namespace": namespace}
        )
        yield {"apiVersion": api_version, "kind": kind, "metadata": metadata, **(rest[0] if rest else {})}


@pytest.fixture
async def cluster(nursery, tmp_path):
    """Return a function that starts an empty cluster and returns its API and CLI."""

    async def serve(name, task_status):
        api, directory = HistoryApi(), tmp_path / name
        directory.mkdir()
        api.write({"kind": "ClusterSettings", "metadata": {"name": "cluster", "uid": "u"}})
        async with kubectl_for(api, directory) as served:
            task_status.started((api, partial(typed, kubeconfig=served.kubeconfig())))
            await establish_definitions(api)

    return partial(nursery.start, serve)


async def exported(cluster, file, namespace, options=""):
    api, cli = await cluster("source")
    await cli("apply -f -", stdin="".join(map(json.dumps, objects(namespace))))
    await cli('patch clustersettings cluster --type merge -p {"spec":{"ingress":{"httpPort":8080}}}')
    owner = {"apiVersion": "apps/v1", "kind": "StatefulSet", "name": "db", "uid": "u", "controller": True}
    api.write({"kind": "ConfigMap", "metadata": {"namespace": namespace, "name": "owned", "ownerReferences": [owner]}})
    api.write({"kind": "ConfigMap", "metadata": {"namespace": namespace, "name": "kube-root-ca.crt"}})
    return await cli(f"export {file} {options}")


async def test_export_round_trips_through_another_cluster(cluster, tmp_path):
    file = tmp_path / "cluster.yaml"
    output = await exported(cluster, file, "shop")
    assert "one Secret in plain text" in output and "one claim but no volume data" in output
    assert file.stat().st_mode & 0o777 == 0o600 and "UNENCRYPTED SECRETS" in file.read_text().splitlines()[1]
    written = [(each["kind"], each["metadata"]["name"]) for each in yaml.safe_load_all(file.read_text())]
    created = [(each["kind"], each["metadata"]["name"]) for each in objects("shop")]
    assert written == [("ClusterSettings", "cluster"), ("Namespace", "other"), *created]

    api, cli = await cluster("target")
    text, revision = file.read_text(), api.store.revision
    for broken, words in (
        (text[: text.index("apiVersion: v1\nkind: ResourceQuota")], "truncated"),
        (text.replace("legs: 4", "legs: four"), "legs"),
        (text.replace("legs: 4", "wings: 2"), 'unknown field "wings"'),
        (text.replace("port: 80\n", "port: 99999\n"), "spec.ports[0].port"),
        (text.replace("schedule:", "shedule:"), "shedule"),
        (text.replace("kind: Role\n", "kind: Rolle\n"), "did you mean Role?"),
        (text.replace("name: headless", "name: web"), "already"),
        (text + "\tx", "standard input"),
    ):
        assert words in await cli("import -", stdin=broken, code=9)
    assert "not found" in await cli("import -", stdin=text.replace("namespace: shop", "namespace: shp"), code=3)
    assert "nothing changed" in await cli(f"import {file} --dry-run")
    assert api.store.revision == revision

    assert "17 created, 2 configured, 0 unchanged" in await cli(f"import {file}")
    revision = api.store.revision
    crlf = "\ufeff" + text.replace("\n", "\r\n")
    assert (
        "0 created, 0 configured, 19 unchanged" in await cli("import -", stdin=crlf) and api.store.revision == revision
    )
    await cli(f"export {tmp_path / 'again.yaml'}")
    assert (tmp_path / "again.yaml").read_text().splitlines()[1:] == text.splitlines()[1:]
    assert "kind: Secret" not in await cli("export - -n shop --no-secrets")


async def test_import_into_kubernetes_is_idempotent(cluster, tmp_path, kubernetes_server):
    file = tmp_path / "cluster.yaml"
    await exported(cluster, file, "imported")
    file.write_text(file.read_text().replace("name: other\n", "name: imported-other\n"))
    kubeconfig = tmp_path / "kubernetes.kubeconfig"
    kubeconfig.write_bytes(kubernetes_server.kubeconfig.read_bytes())
    first = await typed(f"import {file}", kubeconfig)
    assert "skipped ClusterSettings cluster" in first and "18 created, 0 configured" in first
    assert "0 created, 0 configured, 18 unchanged" in await typed(f"import {file}", kubeconfig)


async def test_kubectl_applies_an_export_to_kubernetes(cluster, tmp_path, kubernetes_server):
    file = tmp_path / "cluster.yaml"
    await exported(cluster, file, "applied", "--for-kubernetes")
    file.write_text(file.read_text().replace("name: other\n", "name: applied-other\n"))
    assert "storageClassName" not in file.read_text()

    def kubectl(*words):
        command = [Path(sys.executable).with_name("kubectl"), "--kubeconfig", kubernetes_server.kubeconfig, *words]
        return subprocess.run([*command, "--cache-dir", tmp_path], capture_output=True, text=True, check=False)

    first = await trio.to_thread.run_sync(kubectl, "apply", "-f", file)
    assert first.stdout.count(" created\n") == 17 and 'no matches for kind "Pet"' in first.stderr, first
    # kubectl finds the kind through discovery, which is updated only after the definition is established.
    discover = partial(kubectl, "api-resources", "--api-group=applied.example.com", "--output=name")
    wait = partial(until, "discovery lists pets", discover, holds=lambda done: "pets." in done.stdout, seconds=60)
    await trio.to_thread.run_sync(wait)
    second = await trio.to_thread.run_sync(kubectl, "apply", "-f", file)
    assert second.returncode == 0 and "pet.applied.example.com/tom created" in second.stdout, second
    path = "/api/v1/namespaces/applied/configmaps/texts"
    texts = kubernetes_server.api().request("GET", path, timeout_seconds=60)["data"]
    assert texts == next(each["data"] for each in objects("applied") if each["kind"] == "ConfigMap")


async def test_routes_are_validated_against_crds_that_the_import_enables(cluster):
    _, cli = await cluster("target")
    settings = "apiVersion: orchestr8.io/v1\nkind: ClusterSettings\nmetadata: {name: cluster}\n"
    settings += "spec: {gateway: {enabled: true}}"
    route = "{apiVersion: gateway.networking.k8s.io/v1, kind: HTTPRoute, metadata: {name: r}, spec: {hostnames: [%s]}}"
    assert "2 objects checked" in await cli("import - --dry-run", stdin=f"{route % 'a.example'}\n---\n{settings}")
    assert "spec.hostnames[0]" in await cli("import -", stdin=f"{route % 'A_'}\n---\n{settings}", code=9)
