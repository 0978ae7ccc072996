"""Tests of what users can still do through operations after they have lost their access."""

from __future__ import annotations

import subprocess
from collections.abc import Iterator
from contextlib import contextmanager

import pytest

from orchestr8.applications.objects import APPLICATION_LABEL
from tests.cluster.api import until
from tests.cluster.cluster import ORCHESTR8, Cluster
from tests.cluster.lab.registry import WEB
from tests.cluster.space import Space
from tests.cluster.trust.attempts import encoded, marker


@contextmanager
def running(cluster: Cluster, here: Space, user: str, *arguments: str) -> Iterator[subprocess.Popen[str]]:
    """Run a command with a new certificate of the user."""
    kubeconfig = cluster.lab.directory / f"{user}.kubeconfig"
    kubeconfig.write_text(cluster.masters[0].run([ORCHESTR8, "kubeconfig", f"--user={user}", f"--group={user}"]).stdout)
    kubeconfig.chmod(0o600)
    command = ["env", f"KUBECONFIG={kubeconfig}", ORCHESTR8, *arguments, "-n", here.name]
    with cluster.lab.popen_outside(command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True) as client:
        try:
            yield client
        finally:
            client.kill()


def deploy(name: str, version: str, command: str = "") -> list[str]:
    return ["deploy", f"--name={name}", f"--image={WEB}", f"--env=VERSION={version}", f"--release-command={command}"]


def wait_for_release(here: Space, user: str, what: str, **status: object) -> str:
    """Return the name of the user's operation, once it has this status."""

    def find() -> str:
        found = here.api.items(f"/apis/ops.orchestr8.io/v1/namespaces/{here.name}/operations")
        own = (each for each in found if each["status"].get("requester", {}).get("user") == user)
        return next((each["metadata"]["name"] for each in own if status.items() <= each["status"].items()), "")

    return until(f"the release of {user} {what}", find, holds=bool, seconds=120)


@pytest.fixture
def hung_release(cluster: Cluster, here: Space, request: pytest.FixtureRequest) -> Iterator[tuple[str, str]]:
    """Yield the names of an application and of its release, whose command logs a marker and never ends."""
    name = request.param
    cluster.kubectl("create", "rolebinding", name, "--clusterrole=edit", f"--user={name}", "-n", here.name)
    command = f"trap exit TERM; echo {marker('release')}; sleep 999 & wait"
    with running(cluster, here, name, *deploy(name, "hung", command)):
        operation = wait_for_release(here, name, "has committed", committed=True)
        yield name, operation
    cluster.cli("rollout", "cancel", f"deploy/{name}", "-n", here.name, check=False, timeout_seconds=180)
    cluster.kubectl("delete", "deployment", name, "-n", here.name, "--ignore-not-found")
    cluster.kubectl("delete", "pods", f"--selector={APPLICATION_LABEL}={name}", "-n", here.name, "--grace-period=1")


@pytest.mark.cannot("have a queued operation run")
@pytest.mark.parametrize("hung_release", ["queue"], indirect=True)
def test_queued_release_of_a_revoked_user_does_not_deploy(
    cluster: Cluster, here: Space, hung_release: tuple[str, str]
) -> None:
    name, blocker = hung_release
    cluster.kubectl("create", "rolebinding", "leaver", "--clusterrole=edit", "--group=leaver", "-n", here.name)
    with running(cluster, here, "leaver", *deploy(name, marker("revoked"))):
        queued = wait_for_release(here, "leaver", "waits", step=f"waiting for operation {blocker}")
        assert f"cancelled operation {here.name}/{queued}" in cluster.cli("certificate", "revoke", "leaver")
    assert wait_for_release(here, "leaver", "is cancelled", phase="Cancelled") == queued

    with running(cluster, here, "leaver", *deploy(name, marker("reinstated"))):
        wait_for_release(here, "leaver", "waits again", step=f"waiting for operation {blocker}")
    cluster.cli("rollout", "cancel", blocker, "-n", here.name)
    wait_for_release(here, "leaver", "has succeeded", phase="Succeeded")
    values = str(here.objects("Secret"))
    assert encoded(marker("reinstated")) in values and encoded(marker("revoked")) not in values


@pytest.mark.cannot("follow an operation after losing the role")
@pytest.mark.parametrize("hung_release", ["followed"], indirect=True)
def test_following_ends_when_the_viewer_loses_the_role(
    cluster: Cluster, here: Space, hung_release: tuple[str, str]
) -> None:
    name, operation = hung_release
    cluster.kubectl("create", "rolebinding", "watcher", "--clusterrole=view", "--user=watcher", "-n", here.name)
    with running(cluster, here, "watcher", "rollout", "follow", operation) as client:
        assert any(marker("release") in line for line in client.stdout)
        here.delete("RoleBinding", "watcher")
        assert "cannot get" in " ".join(client.communicate(timeout=300)[0].split())
    assert wait_for_release(here, name, "continues", phase="Running") == operation
