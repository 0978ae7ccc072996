"""Tests of what later commits do: removed fields, objects that move between sources, and Jobs."""

import base64

import pytest

from orchestr8.api.core.configuration import ConfigMap, Secret
from orchestr8.api.patch import APPLY_PATCH
from orchestr8.api.workloads.jobs import Job
from orchestr8.api.workloads.replicas import Deployment
from orchestr8.master.migrations.runner import migrate
from tests.support.apiserver.samples import CONFIG_MAPS, DEPLOYMENTS, config_map, deployment
from tests.support.cli.kubectl_comparison import both
from tests.support.git_server import git_server
from tests.support.sources import SOURCES, Leader

JOBS, SECRETS = "/apis/batch/v1/namespaces/default/jobs", "/api/v1/namespaces/default/secrets"
MERGE = "application/merge-patch+json"


def secret(**texts):
    return {"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "keys"}, "stringData": texts}


def job(name, word, **spec):
    container = {"name": "main", "image": "busybox:1", "command": ["echo", word]}
    template = {"spec": {"restartPolicy": "Never", "containers": [container]}}
    return {"apiVersion": "batch/v1", "kind": "Job", "metadata": {"name": name}, "spec": {**spec, "template": template}}


def stored(leader, kind, name):
    return leader.api.store.view().get(kind, "default", name)


def web(**container):
    document = deployment()
    document["spec"]["template"]["spec"]["containers"][0] |= container
    return document


@pytest.mark.parametrize("command", [("apply",), ("apply", "--server-side"), ("create",)])
async def test_field_removed_in_git_is_removed_whoever_created_the_object(repository, tmp_path, nursery, command):
    first = {
        "a.yaml": config_map("a", colour="green", debug="on"),
        "keys.yaml": secret(current="aaa", former="bbb"),
        "web.yaml": web(env=[{"name": "DEBUG", "value": "1"}], livenessProbe={"httpGet": {"port": 80}}),
    }
    repository.commit(first)
    async with both(tmp_path) as two:
        leader = await Leader(two.ours, repository, nursery).start()
        for name in first:
            assert (await two.cli(*command, "-f", str(repository.directory / name))).exit_code == 0
        assert not (await leader.add()).error
        await leader.api.request(
            "PATCH", f"{CONFIG_MAPS}/a?fieldManager=vi", {"data": {"own": "x"}}, content_type=MERGE
        )
        second = {"a.yaml": config_map("a", colour="green"), "keys.yaml": secret(current="aaa"), "web.yaml": web()}
        assert not (await leader.sync(second)).error
    assert leader.maps()["a"] == {"colour": "green", "own": "x"}
    assert stored(leader, Secret, "keys").data == {"current": b"aaa"}
    (container,) = stored(leader, Deployment, "web").spec.template.spec.containers
    assert (container.env, container.liveness_probe) == ((), None)


async def test_adopting_an_object_replaces_the_earlier_apply_but_keeps_autoscaled_replicas(leader):
    api, target = leader.api, {"apiVersion": "apps/v1", "kind": "Deployment", "name": "web"}
    scaler = {"apiVersion": "autoscaling/v2", "kind": "HorizontalPodAutoscaler", "metadata": {"name": "web"}}
    scaled, unscaled = deployment(), deployment()
    scaled["spec"]["replicas"] = 4
    unscaled["spec"].pop("replicas", None)
    for path, document in ((f"{CONFIG_MAPS}/a", config_map("a", k="1", old="1")), (f"{DEPLOYMENTS}/web", scaled)):
        await api.request("PATCH", f"{path}?fieldManager=kubectl", document, content_type=APPLY_PATCH)
    leader.repository.commit(
        {"h.yaml": scaler | {"spec": {"maxReplicas": 9, "scaleTargetRef": target}}, "w.yaml": unscaled}
    )
    assert not (await leader.add()).error
    assert leader.maps()["a"] == {"k": "1"} and stored(leader, Deployment, "web").spec.replicas == 4


async def test_string_data_key_that_an_older_source_applied_is_removed(leader):
    path = f"{SECRETS}/keys?fieldManager=orchestr8-source/default/shop"
    await leader.api.request("PATCH", path, secret(current="aaa", former="bbb"), content_type=APPLY_PATCH)
    await leader.api.request("PATCH", f"{SECRETS}/keys", {"stringData": {"own": "x"}}, content_type=MERGE)
    assert await migrate(leader.api.store, leader.api.store.propose, leader.api.deps.names)
    leader.repository.commit({"keys.yaml": secret(current="aaa") | {"data": {"raw": base64.b64encode(b"r").decode()}}})
    assert not (await leader.add()).error
    assert stored(leader, Secret, "keys").data == {"current": b"aaa", "own": b"x", "raw": b"r"}


async def add_two_sources(leader):
    names = ("one/staying", "one/moving", "two/other")
    leader.repository.commit({f"{each}.yaml": config_map(each[4:], colour="green", old="1") for each in names})
    await leader.add("one", "one")
    await leader.add("two", "two")
    return stored(leader, ConfigMap, "moving").metadata.uid


@pytest.mark.parametrize("order", [("two", "one"), ("one", "two")])
async def test_object_that_moves_to_another_source_keeps_its_uid(leader, order):
    uid = await add_two_sources(leader)
    leader.repository.commit({"one/moving.yaml": None, "two/moving.yaml": config_map("moving", colour="green")})
    for name in (*order, "one"):
        status = await leader.sync(name=name)
        assert not status.error and stored(leader, ConfigMap, "moving").metadata.uid == uid
    assert leader.maps()["moving"] == {"colour": "green"} and [each.name for each in status.objects] == ["staying"]
    await leader.sync({"two/moving.yaml": None}, "two")
    assert "moving" not in leader.maps()


async def test_object_moves_between_repositories(leader, tmp_path):
    await leader.add()
    uid = stored(leader, ConfigMap, "b").metadata.uid
    (tmp_path / "second").mkdir()
    with git_server(tmp_path / "second") as second:
        second.commit({"c.yaml": config_map("c")})
        await leader.add("second", options={"url": second.url})
        second.commit({"b.yaml": config_map("b")})
        assert not (await leader.sync({"b.yaml": None})).error and not (await leader.sync(name="second")).error
    assert stored(leader, ConfigMap, "b").metadata.uid == uid


async def test_pruning_waits_while_another_source_of_the_repository_cannot_be_read(leader):
    await add_two_sources(leader)
    status = await leader.sync({"one/moving.yaml": None, "two/moving.yaml": b"apiVersion: v1\nmetadata: ["}, "one")
    assert "may have moved to another source" in status.error and "moving" in leader.maps()
    await leader.api.request("DELETE", f"{SOURCES}/default/two")
    assert not (await leader.sync(name="one")).error and "moving" not in leader.maps()


async def test_do_not_prune_marks_are_honoured(leader):
    marks = {
        "flux": {"annotations": {"kustomize.toolkit.fluxcd.io/prune": "disabled"}},
        "flux-label": {"labels": {"kustomize.toolkit.fluxcd.io/prune": "disabled"}},
        "argo": {"annotations": {"argocd.argoproj.io/sync-options": "Validate=false, Prune=false"}},
        "helm": {"annotations": {"helm.sh/resource-policy": "keep"}},
        "pruned": {"annotations": {"argocd.argoproj.io/sync-options": "PruneLast=true"}},
    }
    files = {f"{name}.yaml": config_map(name) | {"metadata": {"name": name, **mark}} for name, mark in marks.items()}
    leader.repository.commit(files)
    await leader.add()
    status = await leader.sync(dict.fromkeys(files))
    assert set(leader.maps()) == {"a", "b", *marks} - {"pruned"} and len(status.objects) == 2 and not status.error


async def test_job_with_a_ttl_runs_once_for_each_text(leader):
    leader.repository.commit({"mail.yaml": job("mail", "one", ttlSecondsAfterFinished=5)})
    await leader.add()
    await leader.api.request("DELETE", f"{JOBS}/mail?propagationPolicy=Background")
    leader.begin_term()
    for status in (await leader.sync(), await leader.sync({"b.yaml": None}), await leader.add()):
        assert (status.error, status.drift, stored(leader, Job, "mail")) == ("", (), None)
    await leader.sync({"mail.yaml": job("mail", "two", ttlSecondsAfterFinished=5)})
    assert stored(leader, Job, "mail") is not None


async def test_deleted_job_runs_again_only_if_it_had_not_completed(leader):
    leader.repository.commit({"job.yaml": job("migrate", "one")})
    await leader.add()
    await leader.api.request("DELETE", f"{JOBS}/migrate?propagationPolicy=Background")
    await leader.sync()
    now = "2026-01-02T03:04:05Z"
    conditions = [{"type": each, "status": "True"} for each in ("SuccessCriteriaMet", "Complete")]
    done = {"status": {"conditions": conditions, "succeeded": 1, "startTime": now, "completionTime": now}}
    await leader.api.request("PATCH", f"{JOBS}/migrate/status", done, content_type=MERGE)
    await leader.sync()
    await leader.api.request("DELETE", f"{JOBS}/migrate?propagationPolicy=Background")
    await leader.sync()
    assert stored(leader, Job, "migrate") is None


async def test_changed_job_is_created_again_unless_the_new_one_is_invalid(leader):
    leader.repository.commit({"job.yaml": job("migrate", "one")})
    await leader.add()
    uid = stored(leader, Job, "migrate").metadata.uid
    assert "backoffLimit" in (await leader.sync({"job.yaml": job("migrate", "two", backoffLimit=-1)})).error
    assert not (await leader.sync({"job.yaml": job("migrate", "one", backoffLimit=2)})).error
    assert stored(leader, Job, "migrate").metadata.uid == uid
    assert not (await leader.sync({"job.yaml": job("migrate", "two"), "b.yaml": None})).error
    new = stored(leader, Job, "migrate")
    assert new.metadata.uid != uid and new.spec.template.spec.containers[0].command == ("echo", "two")
    assert set(leader.maps()) == {"a"}


async def test_job_with_a_generated_name_is_created_once(leader):
    leader.repository.commit({"job.yaml": job("", "one") | {"metadata": {"generateName": "migrate-"}}})
    assert not (await leader.add()).error and not (await leader.sync({})).error
    assert [each.metadata.name for each in leader.api.store.view().list(Job)] == ["migrate"]


async def test_running_job_is_replaced_only_after_its_pods_have_stopped(leader):
    api = leader.api
    leader.repository.commit({"job.yaml": job("migrate", "one")})
    await leader.add()
    await api.request("PATCH", f"{JOBS}/migrate/status", {"status": {"active": 1}}, content_type=MERGE)
    leader.repository.commit({"job.yaml": job("migrate", "two")})
    await api.request("POST", f"{SOURCES}/default/shop/sync")
    await leader.until(lambda: stored(leader, Job, "migrate").metadata.finalizers == ("foregroundDeletion",))
    await api.request("PATCH", f"{JOBS}/migrate", {"metadata": {"finalizers": None}}, content_type=MERGE)
    assert not (await leader.finished()).error
    assert stored(leader, Job, "migrate").spec.template.spec.containers[0].command == ("echo", "two")
