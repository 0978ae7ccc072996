"""A test of `master init --restore URL --drill` on a spare host in production's own network."""

from __future__ import annotations

import functools
import json
import re
import subprocess
import time
from collections.abc import Callable
from contextlib import AbstractContextManager
from pathlib import Path

import pytest

from orchestr8.api.storage.backup_status import BACKUP_STATUS
from tests.cluster.api import until
from tests.cluster.cluster import ORCHESTR8, Cluster
from tests.cluster.data import database_images
from tests.cluster.lab import Host, Lab, registry
from tests.cluster.lab.empty_host import EmptyHost
from tests.cluster.lab.lab import CLIENT_ADDRESS
from tests.cluster.manifests import container, deployment, pod
from tests.support.backup.minio_server import VERSIONED, MinioServer

pytestmark = pytest.mark.slow
FLOATING, NEIGHBOUR = "10.77.0.200", f"http://{CLIENT_ADDRESS}/"
KINDS = "nodes,namespaces,deployments,cronjobs,ingresses,persistentvolumeclaims,clustersettings"
_COUNTERS = """
table inet seen {{ chain c {{ type filter hook prerouting priority -500; ip saddr {ip} {match} counter; }}; }}
table arp seen {{ chain c {{ type filter hook input priority 0; arp saddr ip {vip} ether saddr {mac} counter; }}; }}
"""
_WEBHOOK = f"""
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingWebhookConfiguration
metadata: {{name: outside}}
webhooks:
- name: outside.example.org
  clientConfig: {{url: "https://{CLIENT_ADDRESS}/"}}
  sideEffects: None
  admissionReviewVersions: [v1]
  rules: [{{apiGroups: [""], apiVersions: [v1], operations: [CREATE], resources: [resourcequotas]}}]
"""


def counted_packets(run: Callable[[list[str]], str]) -> int:
    listed = "".join(run(["nft", "list", "table", family, "seen"]) for family in ("inet", "arp"))
    return sum(map(int, re.findall(r"packets (\d+)", listed)))


def one_line(done: subprocess.CompletedProcess[str]) -> str:
    return " ".join((done.stdout + done.stderr).split())


def start_production(production: Cluster, s3: MinioServer, target: str) -> None:
    def apply(manifest: dict) -> None:
        (file := production.lab.directory / "manifest.json").write_text(json.dumps(manifest))
        production.cli("apply", "-f", str(file), "--wait", timeout_seconds=300)

    def cli(*words: str) -> str:
        return production.cli(*words, timeout_seconds=400)

    def statuses() -> list[dict]:
        volumes = production.api.items("/api/v1/persistentvolumes")
        return [json.loads(each["metadata"]["annotations"].get(BACKUP_STATUS, "{}")) for each in volumes]

    registry.start(production.lab)
    production.start_masters()
    production.start_workers()
    image = database_images.push(production, f"postgres:{database_images.OLD_POSTGRES}")
    keys = (f"--from-literal={name}={value}" for name, value in s3.credentials.items())
    cli("create", "secret", "generic", "s3", "-n", "kube-system", *keys)
    cli("backup", "target", "set", target, "--secret=s3")
    cli("cluster", "set-address", FLOATING)
    cli("database", "create", "postgres", "db", "--size=512Mi", "--image", image)
    options = ("--name=shop", "--host=shop.test", "--port=8080", "--volume=/uploads:64Mi", "--database=db")
    cli("deploy", "--image", container()["image"].replace("busybox", "web"), *options)
    cli("exec", "deploy/shop", "--", "sh", "-c", "echo photo >/uploads/file; sync")
    wiki = {"image": container()["image"], "command": ["sleep", "9999"], "restart": "always", "stop_signal": "SIGKILL"}
    wiki["volumes"] = ["./data:/data", "/etc/localtime:/etc/localtime:ro"]
    (node,) = production.workers
    node.write("/root/wiki/compose.yaml", json.dumps({"services": {"wiki": wiki}}))
    node.run([ORCHESTR8, "deploy", "/root/wiki", "-n", "default"], timeout_seconds=400)
    cli("exec", "deploy/wiki", "--", "sh", "-c", "echo page >/data/page; sync")
    cli("create", "cronjob", "mail", "--schedule=* * * * *", "--image", container()["image"], "--", "true")
    cli("notify", "add", "pager", f"{NEIGHBOUR}alerts")
    cli("notify", "add", "pulse", f"{NEIGHBOUR}pulse", "--heartbeat")
    apply(deployment("agent", replicas=1, containers=[container()], hostNetwork=True))
    until("the base", statuses, holds=lambda it: any("verified" in each for each in it), seconds=300, step=2)
    for claim in production.api.items("/api/v1/persistentvolumeclaims"):
        if not claim["metadata"]["name"].endswith("-trial"):
            cli("volume", "backup", claim["metadata"]["name"])
    # Only the archived WAL has this table. The fingerprint has the time of the last write that an upload contains.
    before = time.time_ns()
    cli("database", "shell", "db", "--", "-c", "create table orders as select 42 n")
    until(
        "the WAL is uploaded",
        lambda: json.loads(cli("exec", "deploy/db", "--", "cat", "/data/wal/position"))["fingerprint"],
        holds=lambda text: int(text.split()[1]) > before,
        seconds=120,
        step=3,
    )
    until(
        "the state is in the target",
        lambda: json.loads(cli("backup", "target", "show", "-o", "json"))["isCurrent"],
        holds=bool,
        seconds=200,
        step=2,
    )


def test_a_drill_beside_production_changes_neither_it_nor_the_target(
    lab_of: Callable[..., AbstractContextManager[Lab]], tmp_path: Path
) -> None:
    with (
        lab_of("m1", "spare", registry=True) as lab,
        Cluster(lab, ["m1"], ["m1"]) as production,
        MinioServer(tmp_path, lab) as s3,
    ):

        def specs() -> dict[str, object]:
            items = json.loads(production.cli("get", KINDS, "-A", "-o", "json"))["items"]
            own = (each for each in items if not each["metadata"]["name"].endswith("-trial"))
            return {each["metadata"]["uid"]: each["spec"] for each in own}

        def on(host: Host) -> Callable[[list[str]], str]:
            return lambda argv: host.run(argv).stdout

        def reaches(address: str, port: int) -> bool:
            command = ("exec", "deploy/shop", "--", "sh", "-c", f"nc -w 3 {address} {port} </dev/null; echo status $?")
            return "status 0" in spare.run(*command, check=False).stdout

        target, m1, spare = s3.address_of("home", VERSIONED), lab["m1"], EmptyHost(lab, "spare")
        spare.reinstall()
        start_production(production, s3, target)
        key = m1.run(["cat", "/var/lib/orchestr8/master/pki/recovery.key"]).stdout
        for host in (m1, spare.host):
            host.write("/root/key", key, 0o600)
            host.write("/root/s3", "\n".join(f"{k}={v}" for k, v in s3.read_only_credentials.items()), 0o600)
        drill = ["master", "init", "--restore", target, "--drill", "--recovery-key-file=/root/key"]
        drill += ["--target-keys=/root/s3", f"--address={spare.host.ip}"]

        # Production keeps running but loses the target, so every change of the target would be the drill's.
        cut = f"ip daddr {CLIENT_ADDRESS} tcp dport {s3.port} reject with tcp reset"
        m1.run(["nft", f"table inet cut {{ chain c {{ type filter hook output priority 0; {cut}; }}; }}"])
        mac = json.loads(spare.host.run(["ip", "-j", "link", "show", "eth0"]).stdout)[0]["address"]
        counters = functools.partial(_COUNTERS.format, ip=spare.host.ip, vip=FLOATING, mac=mac)
        m1.run(["nft", counters(match="")])
        lab.outside(["nft", counters(match=f"ip daddr {CLIENT_ADDRESS} th dport != {s3.port}")])
        objects, versions = specs(), s3.versions(VERSIONED)

        printed = one_line(spare.run(*drill))
        assert re.search(r"cluster state: restored to \d{4}-\S+ \S+ UTC", printed)
        assert re.search(
            r"database db, claim default/db-\S+ restored backup .* archived WAL up to \S+ \S+ UTC", printed
        )
        (claim,) = re.findall(r"claim default/(shop\S*): restored backup \S+ of \S+ \S+ UTC", printed)
        assert "site https://shop.test/: responds with 200" in printed
        assert "not tested: deployment default/agent, because it uses host namespaces" in printed
        assert re.search(r"the drill passed in \d+ min \d+ s", printed)
        assert spare.run("exec", "deploy/shop", "--", "cat", "/uploads/file").stdout == "photo\n"
        assert spare.run("exec", "deploy/wiki", "--", "cat", "/data/page").stdout == "page\n"
        assert spare.host.run(["test", "-e", "/root/wiki"], check=False).returncode  # `uninstall` would leave it
        assert "42" in spare.run("database", "shell", "db", "--", "-Atc", "select n from orders").stdout
        secrets = json.loads(spare.run("get", "secrets", "-n", "kube-system", "-o", "json").stdout)["items"]
        assert {"s3", "pager", "pulse"}.isdisjoint(each["metadata"]["name"] for each in secrets)
        assert spare.run(*drill, check=False).returncode == 4  # an old drill must not pass as a new one

        spare.host.power_off()
        spare.boot()
        spare.start("master")  # without the worker, and so without its firewall
        status = until("the drill is back", lambda: spare.run("status", check=False).stdout, holds=bool, seconds=120)
        assert status.startswith("This cluster is a drill")
        spare.run("delete", "configmap", "orchestr8-drill", "-n", "kube-system", "--wait=false", check=False)
        spare.host.write("/root/hook", _WEBHOOK)
        spare.run("apply", "-f", "/root/hook")
        assert "a drill connects to no other host" in one_line(
            spare.run("create", "quota", "q", "--hard=pods=99", check=False)
        )
        spare.start("worker")
        until("the site reaches its database", lambda: reaches("db", 5432), holds=bool, seconds=300, step=2)
        dial_target = ("bash", "-c", f"</dev/tcp/{CLIENT_ADDRESS}/{s3.port}")
        spare.host.run(dial_target)
        in_proxy = functools.partial(spare.run, "exec", "-n", "kube-system", "ingress-spare", "--", check=False)
        until("the proxy is refused", lambda: in_proxy(*dial_target).stderr, holds=lambda it: "connect: Conn" in it)
        assert not reaches(m1.ip, 6443) and not reaches(FLOATING, 443) and not reaches(CLIENT_ADDRESS, s3.port)
        assert spare.host.run(["bash", "-c", f"</dev/tcp/{m1.ip}/443"], check=False).returncode
        spare.host.write("/root/pod", json.dumps(pod("escape", container(securityContext={"privileged": True}))))
        assert "a drill does not run this pod" in one_line(spare.run("apply", "-f", "/root/pod", check=False))
        for words in (("backup", "target", "set", target, "--take-over"), ("volume", "backup", claim)):
            assert "this cluster is a drill" in one_line(spare.run(*words, check=False))
        assert json.loads(spare.run("get", "cronjob", "mail", "-o", "json").stdout)["spec"]["suspend"]

        assert (counted_packets(on(m1)), counted_packets(lab.outside)) == (0, 0)
        assert specs() == objects and s3.versions(VERSIONED) == versions

        (join,) = re.findall(r"orchestr8 (join \S+ \S+)", spare.run("token", "create").stdout)
        refused = m1.run(
            [ORCHESTR8, *join.split(), "--name=other", "--data-dir=/root/other", "--config-dir=/root/other"],
            check=False,
        )
        assert "closed the connection" in one_line(refused) and "other" not in spare.run("get", "nodes").stdout
        assert counted_packets(on(m1)), "the counter must see the drill's replies"

        spare.host.run(["nft", "delete", "table", "inet", "o8drill"])
        until("the table is back", lambda: on(spare.host)(["nft", "list", "tables"]), holds=lambda it: "o8drill" in it)
        spare.run("uninstall", "--all", "--force", "--yes")
        assert "o8drill" not in spare.host.run(["nft", "list", "tables"]).stdout
        assert spare.host.run(["test", "-e", "/etc/orchestr8"], check=False).returncode
