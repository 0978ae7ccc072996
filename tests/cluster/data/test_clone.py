"""Copies of a namespace with a real PostgreSQL, made by `clone` and for the branches of a real git server."""

from __future__ import annotations

import json
import re
import subprocess

import pytest

from tests.cluster.api import until
from tests.cluster.data import database_images
from tests.cluster.data.databases import Databases
from tests.cluster.ingress.conftest import ingress_enabled
from tests.cluster.manifests import container, deployment
from tests.cluster.space import Space
from tests.support.git_server import git_server

pytestmark = pytest.mark.slow

_HOST, _BRANCH = "cloned.lab", "feature/<b>$(Größe)"
_DOCKERFILE = """\
FROM {image}
COPY . /site/
RUN sh /site/step
EXPOSE 8080
CMD trap exit TERM; httpd -f -p 8080 -h /site & wait
"""


def _namespaces(cluster):
    return {each["metadata"]["name"] for each in cluster.api.items("/api/v1/namespaces")}


def _notes(databases):
    return databases.shell("-Atc", "select string_agg(note, ',' order by note) from notes")


@pytest.fixture
def ingress(cluster):
    with ingress_enabled(cluster):
        yield


@pytest.fixture
def production(cluster, ingress, space, tmp_path):
    """Yield the command line of a namespace with a database, and the repository that its application follows."""
    here, image = Databases(cluster, space), database_images.push(cluster, f"postgres:{database_images.OLD_POSTGRES}")
    here.run("database", "create", "postgres", "db", "--size=512Mi", "--image", image)
    here.shell("-c", "create table notes (note text); insert into notes values ('a'); create table migrations ()")
    with git_server(tmp_path, host="10.77.0.1", inside=cluster.inside) as repository:
        files = {"Dockerfile": _DOCKERFILE.format(image=image), "index.html": "main", "step": ""}
        files["migrate.sql"] = "insert into migrations default values"
        repository.commit({name: text.encode() for name, text in files.items()})
        options = [f"--host={_HOST}", "--database=db", "--every=1h", "--previews=feature/*", "--max-previews=1"]
        options += ["--branch=main", "--ephemeral-path=/var/lib/postgresql"]  # the base image's VOLUME
        command = '--release-command=psql -v ON_ERROR_STOP=1 -f /site/migrate.sql "$DATABASE_URL"'
        (webhook,) = re.findall(r"/orchestr8/v1/wake/\S+", here.run("deploy", repository.url, *options, command))
        yield here, repository, webhook
    for name in (each["name"] for each in cluster.api.items("/orchestr8/v1/clones")):
        cluster.cli("delete", "namespace", name, check=False, timeout_seconds=180)


def test_copies_have_the_data_and_cannot_touch_production(cluster, space, production, request):
    here, repository, webhook = production
    zone = {"name": "zone", "hostPath": {"path": "/etc/localtime"}}
    mounts = [{"name": "zone", "mountPath": "/zone", "readOnly": True}]
    pod = {"volumes": [zone], "containers": [{"name": "shop", "volumeMounts": mounts}]}
    here.run("patch", "deploy/shop", "-p", json.dumps({"spec": {"template": {"spec": pod}}}))
    here.run("rollout", "status", "deploy/shop")
    here.run("source", "sync", "shop")
    assert here.shell("-Atc", "select count(*) from migrations") == "2"
    checkpoints = here.run("logs", "deploy/db").count("force wait")
    _check_clone(cluster, space, here)
    assert here.run("logs", "deploy/db").count("force wait") > checkpoints, "a copy would replay production's WAL"
    _check_clone_from_backup(cluster, space, here, request)
    _check_preview(cluster, space, here, repository, webhook)
    assert _notes(here) == "a,b" and _page(cluster, _HOST) == "main"


def test_cancelled_clone_leaves_nothing(cluster, space):
    def deployments():
        return Space(cluster.api, "clone-cancelled").objects("Deployment")

    here = Databases(cluster, space)
    space.create(deployment("stuck", replicas=1, nodeSelector={"no": "node"}))
    command = here.command("clone", space.name, "clone-cancelled", "--timeout=1h")
    client = cluster.lab.popen_outside(command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True)
    until("the copy has its workload", deployments, holds=bool, seconds=120)
    (operation,) = cluster.api.items(f"/apis/ops.orchestr8.io/v1/namespaces/{space.name}/operations")
    here.run("rollout", "cancel", operation["metadata"]["name"])
    assert "incomplete copy clone-cancelled was deleted" in client.communicate(timeout=300)[0]
    assert client.returncode and "clone-cancelled" not in _namespaces(cluster)


def _page(cluster, host):
    node = cluster.workers[0]
    return node.run(["curl", "-sk", "--resolve", f"{host}:443:{node.ip}", f"https://{host}/"], check=False).stdout


def _own_address(copy):
    return copy.run("exec", "deploy/shop", "--", "sh", "-c", "echo $ORCHESTR8_COPY_HOST $ORCHESTR8_COPY_URL").split()


def _check_clone(cluster, space, here):
    def reachable():
        tries = "".join(
            f"(nc -w 5 {host} {port} -e true 2>/dev/null && echo {host}:{port}) & " for host, port in targets
        )
        return set(there.run("exec", "deploy/shop", "--", "sh", "-c", f"{tries}wait").split())

    job = {"template": {"spec": {"containers": [container("true")], "restartPolicy": "Never"}}}
    cron = {"schedule": "0 0 1 1 *", "jobTemplate": {"spec": job}}
    policy = {"podSelector": {}, "policyTypes": ["Egress"], "egress": [{}]}
    space.create(
        {"apiVersion": "batch/v1", "kind": "CronJob", "metadata": {"name": "mail"}, "spec": cron},
        {"apiVersion": "networking.k8s.io/v1", "kind": "NetworkPolicy", "metadata": {"name": "open"}, "spec": policy},
    )
    copy = Space(cluster.api, "clone-test")
    there, command = Databases(cluster, copy), ("clone", space.name, copy.name, "--host=test.lab", "--timeout=5m")
    printed = here.run(*command, "--ttl=3d")
    assert "expires at" in printed and "Suspended cron jobs: mail" in printed, printed
    assert _notes(there) == "a" and copy.get("CronJob", "mail")["spec"]["suspend"]
    there.shell("-c", "insert into notes values ('only in the copy')")
    assert _notes(here) == "a"
    assert _own_address(there) == ["test.lab", "https://test.lab"]
    until("the copy is served", lambda: _page(cluster, "test.lab"), holds=lambda page: page == "main")

    targets = [("db", 5432), (space.address("shop"), 8080), *((each.ip, 443) for each in cluster.workers)]
    assert reachable() == {"db:5432"}
    copy.delete("NetworkPolicy", "clone-isolation")
    until("traffic is open", reachable, holds=lambda found: len(found) == len(targets))

    assert "does not expire" in here.run(*command, "--ttl=never") and _notes(there) == "a,only in the copy"
    assert re.search(f"{copy.name} +{space.name} .* test.lab +never", here.run("clone", "--list"))
    here.run(*command, "--ttl=1s")
    until("the copy has expired", lambda: _namespaces(cluster), holds=lambda it: copy.name not in it, seconds=180)


def _check_clone_from_backup(cluster, space, here, request):
    claim = f"db-postgres{database_images.OLD_POSTGRES}"
    here.run("annotate", f"pvc/{claim}", "orchestr8.io/backup=false", "--overwrite")  # so that there is no backup yet
    request.getfixturevalue("s3")
    printed = here.run("clone", space.name, "clone-drill", "--from-backup", check=False)
    assert "incomplete copy clone-drill was deleted" in printed and "clone-drill" not in _namespaces(cluster), printed
    here.run("volume", "backup", claim)
    here.shell("-c", "insert into notes values ('b')")
    here.run("clone", space.name, "clone-drill", "--from-backup", "--timeout=5m")
    copy = Space(cluster.api, "clone-drill")
    assert _notes(Databases(cluster, copy)) == "a" and not copy.objects("Ingress")


def _check_preview(cluster, space, here, repository, webhook):
    def source():
        return cluster.api.items(f"/orchestr8/v1/sources/{space.name}")[0]

    def push(page, sql):
        def has_ended(previews):
            return any(each["commit"] == commit and each["phase"] in ("Ready", "Failed") for each in previews)

        # A build needs the network, to download packages.
        step = f"wget -qO /dev/null {repository.url}/info/refs"
        commit = repository.commit({"index.html": page.encode(), "migrate.sql": sql.encode(), "step": step.encode()})
        cluster.api.request("POST", webhook, {})
        (found,) = until("it is released", lambda: source()["application"]["previews"], holds=has_ended, seconds=400)
        assert found["phase"] == "Ready", found
        until(f"it serves {page}", lambda: _page(cluster, found["host"]), holds=lambda text: text == page)
        return found

    space.create(deployment("neighbour", replicas=1))
    here.run("create", "secret", "generic", "neighbour", "--from-literal=KEY=private")
    repository.git("checkout", "-qb", _BRANCH)
    preview = push("first", "insert into notes values ('migrated')")
    assert preview["branch"] == _BRANCH and re.fullmatch(rf"feature-b-gr-e-\w{{6}}\.{_HOST}", preview["host"])
    there = Databases(cluster, copy := Space(cluster.api, preview["namespace"]))
    assert {each["metadata"]["name"] for each in copy.objects("Deployment")} == {"shop", "db"}
    assert "neighbour" not in {each["metadata"]["name"] for each in copy.objects("Secret")}
    assert _own_address(there) == [preview["host"], f"https://{preview['host']}"]
    repository.git("branch", "feature/0-over-the-limit")
    push("second", "insert into notes values ('next')")
    assert _notes(there) == "a,b,migrated,next"
    listed = here.run("source", "list")
    assert preview["host"] in listed and "without a preview: 1" in listed

    repository.answer = lambda request: request.send_error(503)
    cluster.api.request("POST", webhook, {})
    failing = until("the source fails", source, holds=lambda it: it["status"]["error"])
    assert [each["namespace"] for each in failing["application"]["previews"]] == [preview["namespace"]]

    repository.git("checkout", "-q", "main")
    repository.git("branch", "-D", _BRANCH, "feature/0-over-the-limit")
    repository.answer = None
    cluster.api.request("POST", webhook, {})
    until("it is gone", lambda: _namespaces(cluster), holds=lambda it: preview["namespace"] not in it, seconds=180)
    until("its data is not in the trash", there.trash, holds=lambda lines: not lines)
