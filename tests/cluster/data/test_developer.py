"""A developer works in a namespace with the kubeconfig that one command has issued, and gets no further."""

from __future__ import annotations

import base64
import datetime as dt
import json
import re
import shlex
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.cluster.api import NODES, until
from tests.cluster.cluster import ORCHESTR8, Cluster
from tests.cluster.data import database_images
from tests.cluster.data.databases import Databases
from tests.cluster.lab.registry import WEB
from tests.cluster.space import Space
from tests.support.git_server import git_server

_PASSWORD = "owners-git-password"
_SERVE = "trap exit TERM; echo serving $(cat /version); httpd -f -p 8080 -h /tmp & wait"
_DOCKERFILE = f"FROM {WEB}\nRUN echo ok >/tmp/index.html\nCOPY version /\nEXPOSE 8080\nCMD {_SERVE}\n"
_IMAGES = "/apis/orchestr8.io/v1/loadedimages"


class Developer:
    def __init__(self, cluster: Cluster, space: Space) -> None:
        self._cluster, self._space, self._file = cluster, space, cluster.lab.directory / "jo.kubeconfig"

    def issue(self) -> None:
        """The administrator is not on a master."""
        self._file.write_text(self._cluster.cli("kubeconfig", "--developer=jo", "-n", self._space.name))
        self._file.chmod(0o600)

    def __call__(self, line: str, *, fails: bool = False) -> str:
        command = ["env", f"KUBECONFIG={self._file}", f"HOME={self._file.parent}/jo", ORCHESTR8, *shlex.split(line)]
        script = 'if "$@" 2>&1 </dev/null; then echo succeeded; fi'
        printed = self._cluster.lab.outside(["sh", "-c", script, "sh", *command], timeout_seconds=400)
        assert printed.endswith("succeeded\n") != fails, f"{line}: {printed}"
        assert _PASSWORD not in printed and base64.b64encode(_PASSWORD.encode()).decode() not in printed
        return " ".join(printed.split())


@pytest.fixture
def jo(cluster: Cluster, space: Space) -> Iterator[Developer]:
    yield Developer(cluster, space)
    for image in cluster.api.items(_IMAGES):
        if image["spec"]["names"][0].startswith(f"localhost/{space.name}"):
            cluster.api.request("DELETE", f"{_IMAGES}/{image['metadata']['name']}")


@pytest.fixture
def git_on_a_host(cluster: Cluster) -> Iterator[None]:
    """Give the git server's address to a node. Only a URL that an administrator has chosen may lead there."""
    cluster.api.request("POST", NODES, {"apiVersion": "v1", "kind": "Node", "metadata": {"name": "git"}})
    status = {"status": {"addresses": [{"type": "ExternalIP", "address": "10.77.0.1"}]}}
    cluster.api.request("PATCH", f"{NODES}/git/status", status, media_type="application/merge-patch+json")
    yield
    cluster.api.request("DELETE", f"{NODES}/git")


@pytest.mark.usefixtures("git_on_a_host")
@pytest.mark.cannot("read the owner's git login")
@pytest.mark.cannot("send it to another repository")
@pytest.mark.cannot("reach the hosts from a preview")
@pytest.mark.cannot("use a preview after being revoked")
def test_developer_uses_the_owners_login_without_seeing_it(
    cluster: Cluster, space: Space, jo: Developer, tmp_path: Path
) -> None:
    def preview() -> dict[str, str]:
        previews = cluster.api.items(f"/orchestr8/v1/sources/{space.name}")[0]["application"]["previews"]
        return next((each for each in previews if each["phase"] in ("Ready", "Failed")), {})

    owner = Databases(cluster, space)
    with git_server(tmp_path, tls=True, host="10.77.0.1", inside=cluster.inside) as repository:
        repository.login = f"ann:{_PASSWORD}"
        repository.commit({"Dockerfile": _DOCKERFILE.encode(), "version": b"main"})
        repository.git("checkout", "-qb", "cart")
        repository.commit({"version": b"cart"})
        repository.git("checkout", "-q", "main")
        keys = {"username": "ann", "password": _PASSWORD, "ca.crt": repository.authority_pem.decode()}
        owner.run("create", "secret", "generic", "login", *(f"--from-literal={k}={v}" for k, v in keys.items()))
        owner.run("deploy", repository.url, "--secret=login", "--every=1h")
        for _ in range(2):
            jo.issue()
        assert "forbidden" in jo("kubeconfig --developer kim -n " + space.name, fails=True)
        assert len(space.objects("RoleBinding")) == 1

        jo(f"deploy {repository.url} --previews cart")
        ready = until("the preview has ended", preview, holds=bool, seconds=400)
        assert ready["phase"] == "Ready", ready["message"]
        copy = ready["namespace"]
        assert "serving cart" in jo(f"logs deploy/shop -n {copy}")

        for namespace in (space.name, copy):
            jo(f"get secrets,configmaps,pods,operations -o yaml -n {namespace}")
        jo(f"export - -n {space.name}")
        jo(f"get secret git.{space.name}.login -n kube-system", fails=True)
        revision = re.search(r"(\d+) .* Created", owner.run("history", "secret/login"))[1]
        path = f"/orchestr8/v1/history/object?resource=secrets&namespace={space.name}&name=login&revision={revision}"
        assert base64.b64decode(cluster.api.get(path)["data"]["password"]).decode() == _PASSWORD
        assert "revision" in jo(f"get --raw {path}", fails=True)
        jo("revert secret/login --yes", fails=True)
        other = repository.url.replace("shop.git", "own.git")
        for line in (f"deploy {other} --name shop", f"source add {other}"):
            assert "is not allowed for" in jo(f"{line} --secret login", fails=True)
        assert "only an administrator's source" in jo(f"deploy {other} --name own", fails=True)
        owner.run("source", "remove", "own")
        assert not any("own.git" in each for each in repository.requests)

        host = json.dumps({"spec": {"hostPID": True}})
        for namespace in (space.name, copy):
            assert "PodSecurity" in jo(f"run x --image {WEB} --overrides '{host}' -n {namespace}", fails=True)
            jo(f"label namespace {namespace} pod-security.kubernetes.io/enforce-", fails=True)

        cluster.cli("certificate", "revoke", "jo")
        jo(f"logs deploy/shop -n {copy}", fails=True)
        assert cluster.cli("auth", "can-i", "list", "pods", "-n", copy, "--as=jo", check=False).startswith("no")
        owner.run("source", "remove", "shop")
    until("the preview is gone", lambda: cluster.api.items("/orchestr8/v1/clones"), holds=lambda items: not items)


@pytest.mark.slow
@pytest.mark.usefixtures("s3")
def test_developer_deploys_rehearses_and_rewinds(cluster: Cluster, space: Space, jo: Developer, tmp_path: Path) -> None:
    def read_file() -> str:
        return jo("exec app/shop -- cat /data/file").split()[0]

    jo.issue()
    image = database_images.push(cluster, f"postgres:{database_images.OLD_POSTGRES}")
    jo(f"database create postgres db --size 512Mi --image {image}")
    (tmp_path / "Dockerfile").write_text(_DOCKERFILE)
    (tmp_path / "version").write_text("one")
    deploy = f"deploy {tmp_path} --name shop"
    jo(f"{deploy} --volume /data:64Mi --storage-class disk --database db")
    jo("exec app/shop -- sh -c 'echo good > /data/file'")
    failed = jo(f"{deploy} --rehearse --release-command 'sh -c \"echo no $((6*7)); false\"'", fails=True)
    assert "rehears" in failed and "no 42" in failed
    (tmp_path / "version").write_text("two")
    assert "passed its rehearsal" in jo(f"{deploy} --rehearse --release-command true -e VERSION=2")
    jo("exec app/shop -- sh -c 'echo later > /data/file'")
    assert "shop-data" in jo("volume list")
    jo("database list-backups db")
    at = dt.datetime.now(dt.UTC).isoformat()

    printed = jo("rollback app/shop --with-data --yes")
    assert read_file() == "good"
    jo(re.search(r"orchestr8 (rollback \S+ -n \S+ --to-point \S+)", printed)[1] + " --yes")
    assert read_file() == "later"
    jo("set env app/shop VERSION=3")
    jo(f"rollback app/shop --at {at} --yes")
    assert jo("exec app/shop -- sh -c 'echo $VERSION'").startswith("2")


@pytest.mark.cannot("purge data")
def test_developer_deploys_a_project_but_cannot_purge_its_data(
    cluster: Cluster, space: Space, jo: Developer, tmp_path: Path
) -> None:
    jo.issue()
    project = tmp_path / "blog"
    project.mkdir()
    (project / "compose.yaml").write_text(
        json.dumps({"services": {"blog": {"image": WEB, "volumes": ["posts:/posts"]}}, "volumes": {"posts": {}}})
    )
    jo(f"deploy {project}")
    jo("exec deploy/blog -- touch /posts/first")
    jo("delete app/blog")
    jo("delete pvc posts")
    trash = until("the data is in the trash", Databases(cluster, space).trash, holds=lambda it: "posts" in it, step=1)
    entry = next(each for each in trash.splitlines() if "posts" in each).split()[0]
    assert "annot" in jo(f"volume purge {entry} --yes", fails=True)
    assert entry in Databases(cluster, space).trash()
    cluster.cli("volume", "purge", entry, "--yes")
    assert entry not in Databases(cluster, space).trash()
