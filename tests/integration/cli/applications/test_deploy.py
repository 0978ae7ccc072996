"""Tests of what `deploy` and `expose --host` write or refuse, against a real master without nodes."""

from __future__ import annotations

import json
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
import yaml

from orchestr8.cli.transport.cluster import Cluster
from tests.cluster.api import until
from tests.cluster.dashboard.lone_master import lone_master
from tests.support.cli.fixtures import Cli
from tests.support.cli.known_images import record_images

NO_WAIT = "--timeout 0s"  # no pod can start, so a command that gets as far as waiting exits with TIMED_OUT
TIMED_OUT = 7


@pytest.fixture(scope="module")
def admin() -> Iterator[Cli]:
    with lone_master() as master:
        master.api("member")
        cli = Cli(None, master.directory / "admin", master.directory)
        until("the settings exist", lambda: cli("get clustersettings cluster").exit_code, holds=lambda code: code == 0)
        until("the API has its Service", lambda: cli("get service kubernetes").exit_code, holds=lambda code: code == 0)
        record_images(cli, *(f"{each}:latest" for each in ("api", "late", "web")), "web:1", "web:2")
        yield cli


def fails(cli: Cli, line: str, code: int, text: str = "") -> None:
    result = cli(line)
    assert result.exit_code == code and text in result.output, result.output


def state(cli: Cli) -> list[Any]:
    items = json.loads(cli.ok("get ns,deploy,svc,ingress,pvc,clustersettings,loadedimages -A -o json"))["items"]
    return [(each["metadata"]["uid"], each["spec"]) for each in items]


def previewed(cli: Cli, arguments: str) -> dict[str, Any]:
    documents = yaml.safe_load_all(cli.ok(f"deploy {arguments} --dry-run -o yaml"))
    return {f"{each['kind']}/{each['metadata']['name']}": each for each in documents}


def test_dry_run_prints_the_objects_and_changes_nothing(admin: Cli, tmp_path: Path) -> None:
    before, arguments = state(admin), f"{tmp_path} --name app --host app.example.org -n new"
    (tmp_path / "Dockerfile").write_bytes(
        b"\xef\xbb\xbfFROM a AS b\r\nEXPOSE 1\r\nFROM c\r\nexpose 3000/tcp 53/udp\r\n"
    )
    objects = previewed(admin, f"{arguments} --volume /data")
    assert list(objects) == [
        "Namespace/new",
        "PersistentVolumeClaim/app-data",
        "Deployment/app",
        "Service/app",
        "Ingress/app",
    ]
    assert objects["Service/app"]["spec"]["ports"][0]["port"] == 3000
    assert "service/app created" in admin.ok(f"deploy {arguments} --dry-run=server")
    services = {"web": {"build": ".", "ports": ["80:3000"]}, "files": {"build": ".", "expose": [9], "volumes": ["/a"]}}
    (tmp_path / "compose.yaml").write_text(json.dumps({"services": services}))
    objects = previewed(admin, arguments)
    assert objects["Service/app-ingress"]["spec"]["ports"][0]["targetPort"] == 3000
    assert "Ingress/app-ingress" in objects and "Service/web-published" not in objects
    assert [objects[f"Deployment/{name}"]["spec"]["strategy"]["type"] for name in services] == [
        "RollingUpdate",
        "Recreate",
    ]
    fails(admin, f"deploy {arguments} -e A=1", 2, "--env does not apply to a Compose file")
    (tmp_path / "compose.yaml").write_text("services: {db: {image: postgres, ports: [5432]}}")
    fails(admin, f"deploy {arguments}", 2, "does not build the Dockerfile")
    assert state(admin) == before


def test_editor_is_told_who_can_enable_ingress(admin: Cli) -> None:
    admin.ok('patch clustersettings cluster --type merge -p {"spec":{"ingress":{"enabled":false}}}')
    member, before = Cli(None, admin.home / "member", admin.home), state(admin)
    fails(member, "deploy --image a --port 80 --host a.example.org -n shop", 5, "ask an administrator to turn")
    fails(member, "certificate ingress-ca a.example.org -n default", 5)
    assert state(admin) == before


def test_redeploy_keeps_edits_and_takes_nothing_over(admin: Cli) -> None:
    fails(admin, f"deploy --image web:1 --port 80 --host web.example.org -e A=1 {NO_WAIT}", TIMED_OUT)
    until("Ingresses are served", lambda: admin("get ingressclass orchestr8").exit_code, holds=lambda code: code == 0)
    admin.ok("scale deploy/web --replicas 3")
    admin.ok("set env deploy/web B=2")
    fails(admin, f"deploy --image web:2 {NO_WAIT}", TIMED_OUT)
    query = "{.spec.replicas},{..containers[0].image},{..env[*].name}"
    assert admin.ok(f"get deploy/web -o jsonpath={query}").strip() == "3,web:2,A B"
    admin.ok("create service clusterip other --tcp 80")
    before = state(admin)
    fails(admin, "deploy --image other --port 80", 4, "Service other already exists")
    fails(admin, "deploy --image new --port 80 --host web.example.org", 4, "Ingress web already serves")
    fails(admin, "deploy --image new --port 80 --host web.example.org -n shop", 4, "another namespace")
    fails(admin, "deploy --image new --host new.example.org", 2, "--port")
    fails(admin, "deploy --image new --env-from missing", 3, "missing")
    fails(admin, "expose deploy/web --name other --host new.example.org", 4, "selects other pods")
    assert state(admin) == before


def test_expose_can_be_repeated_and_the_ca_is_printed_only_for_all_of_its_hosts(admin: Cli) -> None:
    admin.ok("create deployment api --image api")
    for line in ("deploy/api --port 80 --target-port 81",) * 2 + ("deploy/api", "service/api"):
        fails(admin, f"expose {line} --host api.example.org {NO_WAIT}", TIMED_OUT, "no proxy is ready")
    command = "certificate ingress-ca api.example.org"
    until("the CA exists", lambda: admin(command).output, holds=lambda text: "BEGIN CERTIFICATE" in text)
    admin.ok('patch ingress api --type json -p [{"op":"add","path":"/spec/tls/0/hosts/-","value":"bank.example"}]')
    # The certificate is not ordered until the owner of the new host is stored.
    result = until("the order exists", lambda: admin(command), holds=lambda each: "being changed" not in each.output)
    assert result.exit_code == 1 and "can also sign for bank.example" in result.output, result.output


@pytest.mark.parametrize("is_project", [False, True])
def test_expose_adds_a_name_to_an_application(admin: Cli, tmp_path: Path, is_project: bool) -> None:
    (tmp_path / "compose.yaml").write_text("services: {web: {image: web, expose: [80], deploy: {replicas: 0}}}")
    name, source = ("project", tmp_path) if is_project else ("single", "--image web --port 80")
    for line in (f"deploy {source} --name {name} --host {name}.example", f"expose app/{name} --host {name}.test"):
        if is_project and line.startswith("deploy"):  # its Ingress follows the rollout, which needs no pod
            admin.ok(f"{line} -n {name}")
        else:
            fails(admin, f"{line} -n {name} {NO_WAIT}", TIMED_OUT)
        host, query = line.split()[-1], f"get app {name} -n {name} -o jsonpath={{.spec.hosts}}"
        hosts = until(
            "the name is listed", lambda query=query: admin(query).output, holds=lambda text, host=host: host in text
        )
    assert json.loads(hosts) == [f"{name}.example", f"{name}.test"]


@pytest.mark.parametrize("command", ["expose --port 81 --name second", "scale --replicas 2", "rollout history"])
def test_a_command_after_deploy_waits_for_the_status_of_the_application(admin: Cli, monkeypatch, command: str) -> None:
    namespace = f"late-{command.split()[0]}"
    fails(admin, f"deploy --image late --port 80 -n {namespace} {NO_WAIT}", TIMED_OUT)
    stale_reads, get = [1, 2, 3], Cluster.get

    def lagging(cluster, item):
        document = get(cluster, item)
        if item.resource.is_application and stale_reads:
            stale_reads.pop()
            document["status"]["workloads"] = []
            document["status"]["currentRelease"]["phase"] = "Pending"
        return document

    monkeypatch.setattr(Cluster, "get", lagging)
    admin.ok(f"{command} app/late -n {namespace}")
    assert not stale_reads
