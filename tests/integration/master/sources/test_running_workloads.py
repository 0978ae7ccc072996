"""A sync neither deletes what running pods need nor restarts them without a reason, with real Kustomize and Helm."""

import pytest

from orchestr8.api.core.configuration import Secret
from orchestr8.api.workloads.jobs import Job
from orchestr8.api.workloads.replicas import Deployment
from tests.support.apiserver.object_paths import collection_of
from tests.support.apiserver.samples import config_map, deployment
from tests.support.cli.kubectl_comparison import both
from tests.support.sources import Leader

pytestmark = pytest.mark.usefixtures("programs")
MERGE = "application/merge-patch+json"
PODS, APPS = "/api/v1/namespaces/default/pods", "/apis/apps/v1/namespaces/default"
DEPLOYMENT = b"""apiVersion: apps/v1
kind: Deployment
metadata: {name: board}
spec:
  selector: {matchLabels: {app: board}}
  template:
    metadata:
      labels: {app: board}
      annotations:
        checksum/secret: {{ include (print $.Template.BasePath "/secret.yaml") . | sha256sum }}
    spec:
      containers: [{name: web, image: "localhost/orchestr8-example:1"}]
"""
JOB = b"""apiVersion: batch/v1
kind: Job
metadata:
  name: migrate-{{ randAlphaNum 5 | lower }}
spec:
  template:
    spec:
      restartPolicy: Never
      containers: [{name: migrate, image: "localhost/orchestr8-example:1", command: [sh, -c, ":"]}]
"""
SECRET = b"""apiVersion: v1
kind: Secret
metadata: {name: board}
data:
  password: {{ randAlphaNum 16 | b64enc }}
  user: {{ .Values.user | b64enc }}
"""
OPTIONAL = b"""{{ if .Capabilities.APIVersions.Has "example.com/v1" }}
{apiVersion: v1, kind: ServiceAccount, metadata: {name: monitor}}
{{ end }}"""
STAMPED = b"""apiVersion: v1
kind: ConfigMap
metadata: {name: stamped}
data:
  day: {{ now | date "2006-01-02" | quote }}
  file: "{{ .Values.user }} at {{ now | unixEpoch }}"
"""
DEFINITION = {
    "apiVersion": "apiextensions.k8s.io/v1",
    "kind": "CustomResourceDefinition",
    "metadata": {"name": "things.example.com"},
    "spec": {
        "group": "example.com",
        "scope": "Namespaced",
        "names": {"kind": "Thing", "plural": "things"},
        "versions": [
            {"name": "v1", "served": True, "storage": True, "schema": {"openAPIV3Schema": {"type": "object"}}}
        ],
    },
}


def workload(kind, name, **pod):
    document = deployment() | {"kind": kind, "metadata": {"name": name}}
    document["spec"]["template"]["spec"] |= pod
    return document


def reading(name):
    return {"containers": [{"name": "web", "image": "web:1", "envFrom": [{"configMapRef": {"name": name}}]}]}


def waiting(status):
    assert not status.error
    return {each.name: each.used_by for each in status.pending_deletions}


async def test_generated_config_map_stays_until_the_old_revision_and_its_pod_are_gone(repository, tmp_path, nursery):
    def files(port):
        generator = [{"name": "settings", "literals": [f"PORT={port}"]}]
        kustomization = {"resources": ["web.yaml"], "configMapGenerator": generator}
        return {
            "app/kustomization.yaml": kustomization,
            "app/web.yaml": workload("Deployment", "front", **reading("settings")),
        }

    repository.commit(files(8080))
    async with both(tmp_path) as two:
        leader, api = await Leader(two.ours, repository, nursery).start(), two.ours
        await leader.add(path="app")
        (old,) = leader.maps()
        await api.request("POST", f"{APPS}/replicasets", workload("ReplicaSet", "front-1", **reading(old)))
        await api.request("POST", PODS, {"metadata": {"name": "front-1-a"}, "spec": reading(old)})
        repository.commit(files(80))
        message = f"configmap/{old} will be deleted once replicaset/front-1 no longer uses it"
        assert message in (await two.cli("source", "sync", "shop")).stderr
        assert message in (await two.cli("source", "list")).stdout and len(leader.maps()) == 2
        await api.request("PATCH", f"{APPS}/replicasets/front-1", {"spec": {"replicas": 0}}, content_type=MERGE)
        leader.begin_term()
        assert waiting(await leader.sync()) == {old: "pod/front-1-a"} and old in leader.maps()
        await api.request("PATCH", f"{PODS}/front-1-a/status", {"status": {"phase": "Failed"}}, content_type=MERGE)
        assert not waiting(await leader.sync()) and old not in leader.maps() and len(leader.maps()) == 1


async def test_every_kind_of_reference_holds_an_object_back_unless_its_user_is_pruned_too(leader):
    def named(version, kind, name, **more):
        return {"apiVersion": version, "kind": kind, "metadata": {"name": name}, **more}

    held = [
        named("v1", "Secret", "login"),
        named("v1", "Secret", "vault"),
        named("v1", "ServiceAccount", "robot"),
        named("scheduling.k8s.io/v1", "PriorityClass", "high", value=5),
        *map(config_map, ("nightly", "previous")),
    ]
    files = {
        f"{each['metadata']['name']}.yaml": each for each in (*held, workload("Deployment", "web", **reading("b")))
    }
    leader.repository.commit(files)
    await leader.add()
    pod = {"imagePullSecrets": [{"name": "login"}], "serviceAccountName": "robot", "priorityClassName": "high"}
    pod["volumes"] = [
        {"name": "keys", "csi": {"driver": "vault.example.com", "nodePublishSecretRef": {"name": "vault"}}}
    ]
    job = {"spec": {"template": {"spec": reading("nightly") | {"restartPolicy": "Never"}}}}
    data = {"spec": {"template": {"$patch": "replace", "spec": reading("previous")}}}
    for each in (
        workload("StatefulSet", "db", **pod),
        named("apps/v1", "ControllerRevision", "db-1", data=data, revision=1),
        named("batch/v1", "CronJob", "report", spec={"schedule": "@daily", "jobTemplate": job}),
    ):
        await leader.api.request("POST", collection_of(each), each)
    patch = {"status": {"currentRevision": "db-1"}}
    await leader.api.request("PATCH", f"{APPS}/statefulsets/db/status", patch, content_type=MERGE)
    assert waiting(await leader.sync(dict.fromkeys([*files, "b.yaml"]))) == {
        **dict.fromkeys(("login", "vault", "robot", "previous"), "statefulset/db"),
        "high": "a pod or workload",
        "nightly": "cronjob/report",
    }
    assert set(leader.maps()) == {"a", "nightly", "previous"}


@pytest.mark.parametrize("uses_clock", [False, True], ids=["random", "timestamps"])
async def test_chart_restarts_its_pods_and_runs_its_job_only_when_its_inputs_change(leader, uses_clock):
    def state():
        view = leader.api.store.view()
        (job,) = view.list(Job)
        template = view.get(Deployment, "default", "board").spec.template
        return template, job.metadata.uid, view.get(Secret, "default", "board").data["password"], leader.maps()

    templates = {"deployment": DEPLOYMENT, "job": JOB, "secret": SECRET, "optional": OPTIONAL}
    if uses_clock:
        templates |= {"job": JOB.replace(b"randAlphaNum 5 | lower", b'now | date "2006-01-02-1504"'), "map": STAMPED}
    files = {f"charts/board/templates/{name}.yaml": text for name, text in templates.items()}
    files["charts/board/Chart.yaml"] = {"apiVersion": "v2", "name": "board", "version": "1.0.0"}
    leader.repository.commit(files | {"charts/board/values.yaml": {"user": "ann"}})
    assert not (await leader.add(path="charts/board")).error
    first = state()
    definitions = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions"
    await leader.api.request("POST", definitions, DEFINITION)
    conditions = [{"type": each, "status": "True"} for each in ("NamesAccepted", "Established")]
    served = {"status": {"conditions": conditions, "acceptedNames": DEFINITION["spec"]["names"]}}
    await leader.api.request("PATCH", f"{definitions}/things.example.com/status", served, content_type=MERGE)
    leader.begin_term()
    status = await leader.sync({"a.yaml": None, "charts/board/README.md": b"unrelated"})
    assert not status.error and state() == first and "monitor" in {each.name for each in status.objects}
    assert not (await leader.sync({"charts/board/values.yaml": {"user": "bob"}})).error
    assert [old == new for old, new in zip(first, state(), strict=True)] == [False, False, True, not uses_clock]
    assert not uses_clock or leader.maps()["stamped"]["file"].startswith("bob at ")
