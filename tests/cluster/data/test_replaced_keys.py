"""A test of restoring a cluster with new keys, after an intruder had root on its host."""

from __future__ import annotations

import base64
import json
import re
import shlex
import subprocess
from collections.abc import Callable
from contextlib import AbstractContextManager
from pathlib import Path

import pytest

from tests.cluster.api import until
from tests.cluster.cluster import ORCHESTR8, Cluster
from tests.cluster.data import database_images
from tests.cluster.images import archives, server
from tests.cluster.lab import Lab, registry
from tests.cluster.lab.empty_host import EmptyHost
from tests.cluster.manifests import container
from tests.support.backup.intruder import next_second, wreck_bucket
from tests.support.backup.minio_server import MinioServer

STATE, IMAGE = "/var/lib/orchestr8", "by.hand/notes:1"
TOKEN_SECRET = """{"apiVersion": "v1", "kind": "Secret", "type": "kubernetes.io/service-account-token",
"metadata": {"name": "ci", "annotations": {"kubernetes.io/service-account.name": "default"}}}"""


class Owner:
    """Runs commands on the cluster's only host."""

    def __init__(self, lab: Lab, s3: MinioServer) -> None:
        self.host, self.empty, self._s3 = lab["h1"], EmptyHost(lab, "h1"), s3

    def attempt(self, *words: str) -> subprocess.CompletedProcess[str]:
        return self.empty.run(*words, check=False)

    def run(self, *words: str) -> str:
        done = self.attempt(*words)
        assert done.returncode == 0, done.stdout + done.stderr
        return done.stdout

    def read(self, path: str) -> str:
        return self.host.run(["cat", path]).stdout

    def note(self) -> str:
        return self.run("exec", "deploy/shop", "--", "cat", "/uploads/note").strip()

    def save_note(self, text: str) -> None:
        self.run("exec", "deploy/shop", "--", "sh", "-c", f"echo {text} >/uploads/note; sync")
        (claim,) = re.findall(r"/(shop\S*)", self.run("get", "pvc", "-o", "name"))
        self.run("volume", "backup", claim)

    def await_state_copy(self) -> None:
        show = ("backup", "target", "show", "-o", "json")
        until("the state is copied", lambda: json.loads(self.run(*show))["isCurrent"], holds=bool, seconds=180, step=1)

    def restore(self, address: str, key: str, *options: str) -> subprocess.CompletedProcess[str]:
        return self.empty.restore(address, self._s3.credentials, key, "--worker", *options, check=False)


@pytest.mark.slow
def test_nothing_that_an_intruder_knew_opens_the_restored_cluster_or_its_backups(
    lab_of: Callable[..., AbstractContextManager[Lab]], tmp_path: Path
) -> None:
    with lab_of("h1", registry=True) as lab, Cluster(lab, ["h1"], ["h1"]) as cluster, MinioServer(tmp_path, lab) as s3:
        owner, host = Owner(lab, s3), lab["h1"]

        def statuses() -> list[str]:
            """Return the API's responses to the administrator's and the node's certificate, and to the tokens."""
            logins = [["--cert", f"/root/{name}.crt", "--key", f"/root/{name}.key"] for name in ("admin", "node")]
            logins += [["-H", f"Authorization: Bearer {each}"] for each in tokens]
            curl = ["curl", "-sk", "--noproxy", "*", "-o", "/dev/null", "-w", "%{http_code}"]
            return [host.run([*curl, *each, f"https://{host.ip}:6443/api"], check=False).stdout for each in logins]

        def stored_token() -> str:
            return base64.b64decode(owner.run("get", "secret", "ci", "-o", "jsonpath={.data.token}")).decode()

        registry.start(lab)
        cluster.start_masters()
        cluster.start_workers()
        keys = (f"--from-literal={name}={value}" for name, value in s3.credentials.items())
        owner.run("create", "secret", "generic", "s3", "-n", "kube-system", *keys)
        owner.run("backup", "target", "set", s3.address, "--secret=s3")
        host.write("/root/ci.json", TOKEN_SECRET)
        owner.run("apply", "-f", "/root/ci.json")
        archives.oci(lab.directory / "notes.tar", server.busybox("notes"), IMAGE)
        owner.run("image", "load", str(lab.directory / "notes.tar"))
        owner.run("create", "deployment", "loaded", "--image", IMAGE, "--", "sleep", "9999")
        postgres = database_images.push(cluster, f"postgres:{database_images.OLD_POSTGRES}")
        owner.run("database", "create", "postgres", "db", "--size=512Mi", "--image", postgres)
        options = ("--name=shop", "--host=shop.test", "--port=8080", "--volume=/uploads:64Mi", "--database=db")
        owner.run("deploy", "--image", container()["image"].replace("busybox", "web"), *options)
        owner.run("database", "shell", "db", "--", "-c", "create table orders as select 42 n")
        owner.run("volume", "backup", f"db-postgres{database_images.OLD_POSTGRES}")
        owner.save_note("early")
        until(
            "the image's backup",
            lambda: owner.run("get", "cm", "-n", "kube-system", "-o", "json"),
            holds=lambda it: "isBackedUp" in it,
            seconds=120,
        )
        for user in ("jo", "kim"):
            owner.run("kubeconfig", "--developer", user, "-n", "team", "-o", f"/root/{user}.yaml")
        join_token = owner.run("token", "create", "--quiet").split()[-1]
        tokens = [stored_token(), owner.run("create", "token", "default").strip()]
        for name, field in (("crt", "client-certificate-data"), ("key", "client-key-data")):
            host.run(
                ["sh", "-ec", f"awk '/{field}/ {{print $2; exit}}' /root/.kube/config | base64 -d >/root/admin.{name}"]
            )
            host.run(["sh", "-ec", f"cp {STATE}/worker/pki/tls.{name} /root/node.{name}"])
        assert statuses() == ["200"] * 4
        old_key, old_site_key = owner.read(f"{STATE}/master/pki/recovery.key"), site_keys(owner)
        assert "backups do not have" not in owner.attempt("certificate", "revoke", "jo").stderr
        owner.save_note("late")  # the copied state records an earlier backup
        host.power_off()
        at = next_second()
        wreck_bucket(s3)

        owner.empty.reinstall()
        command = (s3.address, old_key, f"--at={at.isoformat()}", "--replace-keys")
        done = owner.restore(*command)
        assert done.returncode == 0, done.stdout + done.stderr
        assert "serving https://shop.test" in done.stdout and owner.note() == "late"
        assert "42" in owner.run("database", "shell", "db", "--", "-Atc", "select n from orders")
        assert re.findall(r"^  (\S+/\S+): (\w+ \w+)", done.stdout, re.MULTILINE) == [
            ("default/db", "database password"),
            ("kube-system/s3", "the backup"),
        ]
        assert "\n  kim\n" in done.stdout and '"jo"' not in owner.run("get", "rolebindings", "-A", "-o", "json")
        (new_key,), (address,) = re.findall(r"O8R-\S+", done.stdout), re.findall(r"^  (s3:\S+)", done.stdout, re.M)
        assert new_key not in old_key and new_key in owner.restore(*command).stdout
        assert set(statuses()) <= {"401", "000"}  # 000 is a refused handshake
        assert join_token.split(".")[1] not in owner.run("token", "list")
        tokens[:] = [stored_token()]
        assert statuses()[-1] == "200" and not site_keys(owner) & old_site_key
        owner.run("deploy", "--image", container()["image"].replace("busybox", "web"), *options, "--env=A=1")

        owner.save_note("after")
        owner.await_state_copy()
        host.power_off()
        owner.empty.reinstall()
        assert "another recovery key" in " ".join(owner.restore(address, old_key).stderr.split())
        assert shlex.quote(address) in owner.restore(s3.address, new_key).stderr
        done = owner.restore(address, new_key)
        assert done.returncode == 0, done.stdout + done.stderr
        assert owner.note() == "after"
        assert "42" in owner.run("database", "shell", "db", "--", "-Atc", "select n from orders")

        host.write("/root/key", old_key, 0o600)
        script = f'eval "$({ORCHESTR8} backup restic-env --target "$0" --recovery-key-file /root/key)"; '
        script += f"set -a; . /root/s3; {ORCHESTR8} backup restic check --no-lock"
        assert "no errors" in host.run(["sh", "-c", script, s3.address], timeout_seconds=180).stdout


def site_keys(owner: Owner) -> set[str]:
    secrets = json.loads(owner.run("get", "secrets", "-o", "json"))["items"]
    return {each["data"]["tls.key"] for each in secrets if "tls.key" in each["data"]}
