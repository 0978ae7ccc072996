"""A Compose project that follows a branch on a real git server, with a preview of another branch."""

from __future__ import annotations

import re

import pytest

from tests.cluster.api import until
from tests.cluster.data.databases import Databases
from tests.cluster.ingress.conftest import ingress_enabled
from tests.cluster.lab.registry import WEB
from tests.cluster.space import Space, space
from tests.support.git_server import git_server

pytestmark = pytest.mark.slow

_HOST = "pushed.lab"
_COMPOSE = f"""\
services:
  web:
    build: web
    env_file: site.env
    environment: [APP_URL]
    healthcheck: {{test: [CMD, sh, -c, 'test "$$0" = "$$1"', "$TOKEN", "$SAME"], interval: 1s}}
    ports: ["18080:8080"]
    depends_on: [store]
  store:
    build: store
    volumes: ["data:/data", "./motto:/www/index.html:ro"]
volumes: {{data: }}
x-orchestr8:
  hosts: [{_HOST}]
  release_command: echo "migrating $$APP_URL"
"""
_SERVER = f"FROM {WEB}\nCMD trap exit TERM; httpd -f -p 8080 -h /www & wait\n"
_WEB = f"""{_SERVER}\
COPY index.cgi /www/cgi-bin/
ARG SOURCE_COMMIT=unknown
RUN echo $SOURCE_COMMIT >/commit && chmod +x /www/cgi-bin/index.cgi && rm -f /www/index.html
"""
# Like Django, it checks the Host header and builds its links from a variable.
_PAGE = r"""#!/bin/sh
if [ "$HTTP_HOST" != "$ALLOWED_HOSTS" ]; then printf 'Status: 400 Bad Request\r\n\r\nhost not allowed'
else printf 'Content-Type: text/plain\r\n\r\n%s' "$APP_URL $(cat /commit) $(wget -qO- store:8080)"; fi
"""


@pytest.fixture
def shop(cluster):
    with space(cluster.api, "pushed-project") as namespace:
        yield namespace


@pytest.fixture
def repository(cluster, shop, tmp_path):
    with ingress_enabled(cluster), git_server(tmp_path, host="10.77.0.1", inside=cluster.inside) as server:
        yield server
        cluster.cli("source", "remove", "shop", "-n", shop.name, check=False)
        for name in (each["name"] for each in cluster.api.items("/orchestr8/v1/clones")):
            cluster.cli("delete", "namespace", name, check=False, timeout_seconds=180)


@pytest.mark.cannot("read the values of `-e`, of a Compose file's variables or of its copied files")
@pytest.mark.cannot("use a Secret, ConfigMap, claim or database of a neighbour, or publish a new port, unless allowed")
def test_project_is_released_undone_and_previewed(cluster, shop, repository):
    def expect_page(host, commit, motto):
        node, page = cluster.workers[0], f"https://{host} {commit} {motto}"
        command = ["curl", "-sk", "--resolve", f"{host}:443:{node.ip}", f"https://{host}/"]
        until(f"it serves {page}", lambda: node.run(command, check=False).stdout, holds=lambda text: text == page)

    def push(changes, phase, among="releases"):
        def ended():
            found = cluster.api.items(f"/orchestr8/v1/sources/{shop.name}")[0]["application"][among]
            return [it for it in found if it["commit"] == commit and it["phase"] in ("Succeeded", "Ready", "Failed")]

        commit = repository.commit({name: text and text.encode() for name, text in (files | changes).items()})
        cluster.api.request("POST", webhook, {})
        (release,) = until("the release has ended", ended, holds=bool, seconds=400)
        assert release["phase"] == phase, release
        return release

    cli = Databases(cluster, shop).run
    files = {"compose.yaml": _COMPOSE, "site.env": f"ALLOWED_HOSTS={_HOST}", "motto": "one", "Dockerfile": _SERVER}
    files |= {"web/Dockerfile": _WEB, "web/index.cgi": _PAGE, "store/Dockerfile": _SERVER}
    first = repository.commit({name: text.encode() for name, text in files.items()})
    options = ["--branch=main", "--every=1h", "--previews=feature/*", f"--env=APP_URL=https://{_HOST}"]
    output = cli("deploy", repository.url, *options, "-e", "TOKEN=hunter2", "-e", "SAME=hunter2")
    (webhook,) = re.findall(r"/orchestr8/v1/wake/\S+", output)
    assert f"migrating https://{_HOST}" in output
    expect_page(_HOST, first, "one")
    cli("exec", "deploy/store", "--", "sh", "-c", "echo kept >/data/note")
    cli("create", "rolebinding", "max", "--clusterrole=view", "--user=max")
    visible = cli("get", "apps,deploy,rs,pods,configmaps,events", "-o", "json", "--as=max")
    assert "hunter2" not in visible and '"one"' not in visible and "APP_URL" in visible
    assert "--allow port/18081" in push({"compose.yaml": _COMPOSE.replace("18080", "18081")}, "Failed")["message"]
    cli("create", "secret", "generic", "mail", "--from-literal=mail=theirs")
    mounting = _COMPOSE.replace("  store:\n", "  store:\n    secrets: [mail]\n") + "secrets: {mail: {external: true}}"
    assert "--allow secret/mail" in push({"compose.yaml": mounting}, "Failed")["message"]

    second = push({"motto": "two"}, "Succeeded")
    expect_page(_HOST, second["commit"], "two")
    assert re.search(r"/store:\S+ is up to date", cli("rollout", "follow", second["operation"]))
    assert "Overridden" not in cli("source", "list")
    assert "cannot become a single container" in push({"compose.yaml": None}, "Failed")["message"]
    push({"motto": "broken", "web/Dockerfile": f"{_WEB}CMD exit 1"}, "Failed")
    expect_page(_HOST, second["commit"], "two")

    repository.git("checkout", "-qb", "feature/a")
    preview = push({"motto": "draft"}, "Ready", "previews")
    expect_page(preview["host"], preview["commit"], "draft")
    copy = Space(cluster.api, preview["namespace"])
    assert {each["spec"]["type"] for each in copy.objects("Service")} == {"ClusterIP"}
    assert [rule["host"] for each in copy.objects("Ingress") for rule in each["spec"]["rules"]] == [preview["host"]]
    script = f"cat /data/note; nc -w 2 {shop.address('shop-ingress')} 80 -e true 2>/dev/null && echo open; true"
    assert cli("exec", "deploy/store", "--", "sh", "-c", script).split() == ["kept", "open"]
    assert Databases(cluster, copy).run("exec", "deploy/store", "--", "sh", "-c", script).split() == ["kept"]

    repository.git("checkout", "-q", "main")
    taken = push({"compose.yaml": _COMPOSE.replace(_HOST, preview["host"])}, "Failed")
    assert f"belongs to namespace {copy.name}" in taken["message"]
    expect_page(_HOST, second["commit"], "two")

    # The preview publishes no port, so it can sleep, together with the service on which its site depends.
    def wait_for_pods(count):
        until(f"{count} pods", lambda: copy.objects("Pod"), holds=lambda pods: len(pods) == count, seconds=120)

    push({}, "Succeeded")
    cli("deploy", repository.url, "--sleep-after=5s")
    wait_for_pods(0)
    page = ["curl", "-sk", "--resolve", f"{preview['host']}:443:{cluster.workers[0].ip}", f"https://{preview['host']}/"]
    assert cluster.workers[0].run(page).stdout.endswith(" draft")
    wait_for_pods(0)
    cli("deploy", repository.url, "--sleep-after=0")
    wait_for_pods(2)
