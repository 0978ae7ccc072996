"""A clone by a user who is not an administrator, during which the leader dies."""

from __future__ import annotations

import subprocess

import pytest

from tests.cluster.api import until
from tests.cluster.data.databases import Databases
from tests.cluster.manifests import container, deployment
from tests.cluster.space import Space, space
from tests.cluster.volumes.objects import claim, mount

_COPY, _USER = "cloned-by-user", "--as=cloner"
_EVERYWHERE = "namespaces,secrets,deployments,networkpolicies,persistentvolumeclaims"


@pytest.fixture
def production(cluster):
    """The user administers this namespace. Elsewhere it can create objects, but cannot read any."""
    with space(cluster.api, "cloned") as here:
        cluster.kubectl("create", "rolebinding", "cloner", "--clusterrole=admin", "--user=cloner", "-n", here.name)
        for verb, resources in (("create", _EVERYWHERE), ("delete", "namespaces")):
            cluster.kubectl("create", "clusterrole", f"cloner-{verb}", f"--verb={verb}", f"--resource={resources}")
            cluster.kubectl(
                "create", "clusterrolebinding", f"cloner-{verb}", f"--clusterrole=cloner-{verb}", "--user=cloner"
            )
        yield here
    cluster.kubectl("delete", "clusterrole,clusterrolebinding", "cloner-create", "cloner-delete")
    cluster.cli("delete", "namespace", _COPY, check=False, timeout_seconds=180)


@pytest.mark.three_masters
def test_clone_of_a_user_survives_its_leader(cluster, production):
    here, copy = Databases(cluster, production), Space(cluster.api, _COPY)
    volumes = [{"name": "data", "persistentVolumeClaim": {"claimName": "data"}}]
    production.create(
        {"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "key"}, "stringData": {"key": "hunter2"}},
        claim("data", "64Mi"),
        deployment("app", replicas=1, containers=[container(volumeMounts=[mount("data", "/d")])], volumes=volumes),
        deployment("stuck", replicas=1, nodeSelector={"no": "node"}),  # the clone cannot end before the leader does
    )
    production.live_pods("app", 1, seconds=120)
    here.run("exec", "deploy/app", "--", "sh", "-c", "echo original >/d/file")
    assert "forbidden" in here.run(_USER, "clone", "default", _COPY, check=False)

    leader, command = cluster.leader(), here.command(_USER, "clone", production.name, _COPY, "--timeout=10m")
    client = cluster.lab.popen_outside(command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True)
    try:
        assert any("rolebinding/cloner is not copied" in line for line in client.stdout)
        until("the data is being copied", lambda: copy.objects("PersistentVolumeClaim"), holds=bool, seconds=120)
        cluster.kill(leader, "master")
        cluster.repair()
        copy.live_pods("app", 1, seconds=180)
        until("the workloads exist", lambda: copy.objects("Deployment"), holds=lambda found: len(found) == 2)
        copy.delete("Deployment", "stuck")
        printed = client.communicate(timeout=300)[0]
    finally:
        client.kill()
    assert client.returncode == 0 and f"is a copy of {production.name}" in printed, printed
    there = Databases(cluster, copy)
    assert there.run("exec", "deploy/app", "--", "cat", "/d/file").strip() == "original"
    assert copy.get("Secret", "key") and "forbidden" in there.run(_USER, "get", "secret", "key", check=False)
