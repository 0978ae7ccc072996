"""An application that follows a private branch on a real git server."""

from __future__ import annotations

import re
import subprocess

import pytest

from tests.cluster.api import until
from tests.cluster.cluster import ORCHESTR8
from tests.cluster.lab.registry import WEB
from tests.cluster.space import space
from tests.support.git_server import git_server

_IMAGES = "/apis/orchestr8.io/v1/loadedimages?labelSelector=orchestr8.io/build"
_DOCKERFILE = f"""\
FROM {WEB}
ARG COLOUR
COPY . /site/
RUN --mount=type=secret,id=token test "$(tr a-z A-Z </run/secrets/token)$COLOUR" = HUNTER2red && sh /site/step
EXPOSE 8080
CMD trap exit TERM; httpd -f -p 8080 -h /site & wait
"""


@pytest.fixture
def shop(cluster):
    with space(cluster.api, "pushed") as namespace:
        yield namespace
    for image in cluster.api.items(_IMAGES):
        cluster.cli("image", "remove", image["metadata"]["name"])


def test_pushes_are_released_superseded_and_undone(cluster, shop, tmp_path):
    def cli(*words):
        command = ["env", f"KUBECONFIG={cluster.kubeconfig}", ORCHESTR8, *words, "-n", shop.name]
        process = cluster.lab.popen_outside(command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True)
        output = process.communicate(timeout=400)[0]
        assert process.returncode == 0, output
        return output

    def served():
        return cluster.cli("get", "--raw", shop.path("Service", "shop:main", "proxy/")).strip()

    def releases():
        return cluster.api.items(f"/orchestr8/v1/sources/{shop.name}")[0]["application"]["releases"]

    def wait_for(commit, phase):
        def is_newest(found):
            return (found[0]["commit"], found[0]["phase"]) == (commit, phase)

        return until(f"the release is {phase}", releases, holds=is_newest, seconds=300)[0]

    def push(version, step="true"):
        commit = repository.commit({"web/index.html": version.encode(), "web/step": step.encode()}, f"Make {version}")
        cluster.api.request("POST", webhook, {})
        return commit

    with git_server(tmp_path, tls=True, object_format="sha256", host="10.77.0.1", inside=cluster.inside) as repository:
        repository.login = "ann:sesame"
        values = {"username": "ann", "password": "sesame", "ca.crt": repository.authority_pem.decode(), "n": "hunter2"}
        shop.create({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "git"}, "stringData": values})
        files = {"Dockerfile": _DOCKERFILE, "index.html": "v1", "step": "true", ".dockerignore": "notes", "notes": "x"}
        first = repository.commit({f"web/{name}": text.encode() for name, text in files.items()}, "Open the shop")
        command = 'echo "migrating in $MODE"; ! grep -q broken /site/index.html && ! test -e /site/notes'
        options = ["--branch=main", "--path=web", "--secret=git", "--every=1h", "--build-arg=COLOUR=red"]
        options += ["--env=MODE=blue", "--build-secret=id=token,secret=git,key=n", f"--release-command={command}"]
        repository.url = repository.url.replace("//", "//ann@").removesuffix(".git")  # as copied from a browser
        output = cli("deploy", repository.url, *options)
        assert "| migrating in blue" in output and served() == "v1"
        webhook = re.search(r"/orchestr8/v1/wake/\S+", output)[0]

        push("slow", "sleep 600")
        until("it is building", lambda: [p for p in shop.objects("Pod") if p["metadata"]["name"].startswith("build-")],
              holds=bool, seconds=120)  # fmt: skip
        failed = wait_for(push("broken"), "Failed")
        assert [each["phase"] for each in releases()] == ["Failed", "Cancelled", "Succeeded"]
        assert "release command failed" in failed["message"] and served() == "v1"
        until(
            "the failure is a problem",
            lambda: [each["cause"] for each in cluster.api.get("/orchestr8/v1/problems")["problems"]],
            holds=lambda causes: any(f"commit {failed['commit'][:7]} failed" in each for each in causes),
        )

        second = push("v2")
        wait_for(second, "Succeeded")
        assert served() == "v2" and f"{second[:7]} Make v2" in cli("rollout", "history", "deploy/shop")
        assert "migrating in blue" in cli("rollout", "follow", releases()[0]["operation"])
        assert re.search(f"{second[:7]} +Succeeded .* Make v2", cli("source", "list", "shop"))
        cli("rollout", "undo", "deploy/shop")
        assert "Overridden" in cli("source", "list")
        output = cli("deploy", repository.url, "--env=MODE=red")
        assert f"Keeping commit {first[:7]}, because" in output and "migrating" not in output and served() == "v1"

        repository.git("reset", "--hard", first)  # a force-push
        output = cli("deploy", repository.url, "--env=MODE=green")
        assert "is up to date" in output and "| migrating in green" in output and "Webhook" not in output
        assert served() == "v1" and "hunter2" not in cli("get", "operations", "-o", "json")
        assert "kept the application" in cli("source", "remove", "shop")
