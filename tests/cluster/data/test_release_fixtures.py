"""Tests that real masters and workers open the data that each release wrote. tests/releases/README.md lists it."""

from __future__ import annotations

import datetime as dt
import json
import re
import shlex
from urllib.parse import urlsplit

import pytest
import yaml
from cryptography import x509

from orchestr8.backup import archive
from orchestr8.pki import certificates, files
from tests.cluster.api import until
from tests.cluster.cluster import ORCHESTR8, Cluster
from tests.cluster.data import database_images
from tests.cluster.lab import registry
from tests.cluster.manifests import config_map
from tests.cluster.space import Space
from tests.cluster.volumes.objects import claim, user
from tests.releases import RELEASES, fixture_path, since, stored_documents
from tests.releases.comparison import is_users, lost_fields
from tests.support.git_server import git_server

# Prints all that write.py put into the volume at $1.
SHOW = "cd $1; cat link private/key; readlink link; stat -c %u:%g:%a private private/key"


def files_with(note):
    return [note, "hidden", "note", "1234:5678:750", "1234:5678:600"]


def quick_only(quick, releases):
    return [each if each == quick else pytest.param(each, marks=pytest.mark.slow) for each in releases]


class Host:
    """The lab's only host, which has the name and the address of the host that wrote the fixtures."""

    def __init__(self, cluster, release):
        self.cluster, self.release, self.host = cluster, release, cluster.masters[0]

    def has(self, first_release):
        return self.release in since(first_release)

    def unpack(self, *paths):
        self.host.run(["tar", "--numeric-owner", "-xpf", str(fixture_path(self.release, "host.tar.xz")), *paths])

    def keep_history(self):
        """Record when the master last ran, as 0.3.0 does. Otherwise its history expires as the fixture gets older."""
        if not self.has("e66592f1"):
            stopped_at = archive.read_header(fixture_path(self.release, "cluster.o8b")).made_at.timestamp()
            self.host.write("/var/lib/orchestr8/master/clock", json.dumps([stopped_at, []]))

    def restore(self, backup):
        key = f"--recovery-key-file={fixture_path(self.release, 'recovery.key')}"
        self.host.run([ORCHESTR8, "master", "init", "--name=h1", f"--restore={backup}", key])

    def start_master(self):
        self.cluster.start_master("h1")
        self.cluster.connect()
        self.space = Space(self.cluster.api, "default")

    def boot(self):
        """Start both roles on the release's files. Podman is empty, so this resembles a reboot after a reset of it."""
        registry.start(self.cluster.lab)
        if self.has("feb1bfb6"):
            database_images.push(self.cluster, "valkey:1")
        self.unpack()
        self.keep_history()
        self._renew_worker_certificate()
        self.start_master()
        self.cluster.start_worker("h1")
        self.cluster.wait_nodes()

    def _renew_worker_certificate(self):
        """A worker that was off for over a year cannot reconnect, and the fixtures will get older than that."""
        authority = files.load_authority(self.host.path_on_disk("/var/lib/orchestr8/master/pki"))
        path = "/var/lib/orchestr8/worker/pki/tls.crt"
        key = x509.load_pem_x509_certificate(self.host.path_on_disk(path).read_bytes()).public_key()
        renewed = certificates.issue(authority, key, certificates.node("h1"), dt.datetime.now(dt.UTC))
        self.host.write(path, renewed.decode())

    def run(self, line, check=True):
        return self.cluster.cli(*shlex.split(line), check=check, timeout_seconds=300).strip()

    def output_in(self, workload, script):
        """Return the words that a script prints, once the workload runs. Its stored pod status predates the boot."""
        line = f"exec {workload} -- sh -ec {shlex.quote(script)}"
        return until(f"{workload} runs", lambda: self.run(line, check=False), holds=bool, seconds=120).split()

    def files(self, workload, directory):
        return self.output_in(workload, SHOW.replace("$1", directory))

    def check_values(self):
        assert self.run("get secret login -o jsonpath={.data.PASSWORD}") == "aHVudGVyMg=="
        assert self.run("get configmap greeting -o jsonpath={.data.text}") == "grüß dich"
        assert re.findall(r"(?m)^\d+", self.run("rollout history deploy/web")) == ["1", "2"]
        if self.has("175e209e"):
            assert self.run("get widget gear -o jsonpath={.spec.teeth}") == "12"
            assert "/shop.git" in self.run("source list manifests")
        if self.has("961f5a10"):
            line = "get app shop -o jsonpath='{.spec.hosts[0]} {.spec.env.COLOR} {.spec.volumes[0].path}'"
            until("shop is an application", lambda: self.run(line, check=False), holds="shop.test red /data".__eq__)
        if self.has("feb1bfb6"):
            assert set(re.findall(r"(?m)^[a-z]+", self.run("database list"))) == {"cache", "mariadb", "postgres"}
            line = "get app blog -o jsonpath={.spec.source.git.branch}"
            until("blog follows its branch", lambda: self.run(line, check=False), holds="main".__eq__)

    def objects_like(self, documents):
        """Return all objects of the documents' kinds."""
        kinds = ",".join({each["kind"].lower() for each in documents})
        return json.loads(self.run(f"get {kinds} -o json"))["items"]

    def check_objects(self):
        stored = [each for each in stored_documents(self.release) if is_users(each)]
        served = self.objects_like(stored)
        assert lost_fields(stored, served) == []
        assert {each["metadata"]["uid"] for each in stored} <= {each["metadata"]["uid"] for each in served}
        assert self.run("get configmap last -o jsonpath={.data.text}") == "written last"
        self.check_values()


@pytest.fixture
def host(lab_of, release):
    with lab_of("h1", registry=True) as lab, Cluster(lab, ["h1"], ["h1"]) as cluster:
        yield Host(cluster, release)


@pytest.mark.parametrize("release", RELEASES)
def test_master_starts_on_the_data_directory(host):
    host.unpack("etc", "var/lib/orchestr8/master")
    host.keep_history()
    host.start_master()
    host.check_objects()
    if host.has("175e209e"):
        host.run("revert configmap/deleted --yes")
        assert host.run("get configmap deleted -o jsonpath={.data.text}") == "from the history"
        url = urlsplit(re.findall(r"http://\S+", host.run("source list manifests"))[0])
        address = {"host": url.hostname, "port": url.port, "inside": host.cluster.inside}
        with git_server(host.cluster.lab.directory, **address) as repository:
            repository.commit({"manifests/news.yaml": config_map("news", text="pushed")})
            host.run("source sync manifests")
        names = host.run("get configmaps -o name").split()
        assert "configmap/news" in names and "configmap/motd" not in names  # it still knows what it had applied


@pytest.mark.parametrize("release", RELEASES)
def test_backup_restores_on_an_empty_host(host):
    host.restore(fixture_path(host.release, "cluster.o8b"))
    host.start_master()
    host.check_objects()


@pytest.mark.parametrize("release", RELEASES)
def test_export_imports_into_a_new_cluster(host):
    file = fixture_path(host.release, "export.yaml")
    if not host.has("175e209e"):  # it has no `export`, so this version exports its objects
        host.unpack("etc", "var/lib/orchestr8/master")
        host.start_master()
        host.run(f"export {(file := host.cluster.lab.directory / 'export.yaml')}")
        host.cluster.stop("h1", "master")
        host.host.run(["rm", "-r", "/etc/orchestr8", "/var/lib/orchestr8"])
    host.cluster.start_masters()
    host.run("wait --for=create --for=condition=Established crd/volumesnapshots.snapshot.storage.k8s.io")
    host.run(f"import {file}")
    exported = [each for each in yaml.safe_load_all(file.read_text()) if each and is_users(each)]
    assert lost_fields(exported, host.objects_like(exported)) == []
    assert {"login", "greeting", "last", "web", "report", "ledger"} <= {each["metadata"]["name"] for each in exported}


@pytest.mark.parametrize("release", quick_only("961f5a10", since("961f5a10")))
def test_state_restores_from_the_backup_target(host):
    host.unpack("var/lib/backup-target")
    host.restore("file:///var/lib/backup-target")
    host.start_master()
    host.check_values()


@pytest.mark.parametrize("release", quick_only("961f5a10", RELEASES))
def test_pods_start_with_their_data_and_earlier_data_returns(host):
    host.boot()
    assert host.files("ledger-0", "/data") == files_with("ledger")
    assert host.output_in("deploy/web", "echo $PASSWORD $REVISION") == ["hunter2", "2"]
    host.output_in("ledger-0", "rm -r /data/*; echo removed")
    host.run(f"volume restore data-ledger-0 {fixture_path(host.release, 'volume.tar')} --yes")
    assert host.files("ledger-0", "/data") == files_with("ledger")
    if host.has("175e209e"):
        check_project(host)
    if host.has("961f5a10"):
        assert host.files("deploy/shop", "/data") == files_with("shop")
        check_disks_and_earlier_data(host)
    if host.has("feb1bfb6"):
        check_applications(host)


def check_project(host):
    inputs = "echo $TITLE; cat /etc/wiki.conf /run/secrets/token"
    assert host.output_in("deploy/wiki", inputs) == ["second", "theme=dark", "s3cret"]
    for name in ("pages", "uploads"):
        assert host.files("deploy/wiki", f"/{name}") == files_with(name)
    host.host.write("/root/wiki/wiki.env", "TITLE=third\n")
    up = [ORCHESTR8, *["compose", "-f", "/root/wiki/compose.yaml", "-n", "default", "up", "--bind-node", "h1"]]
    host.host.run(up, env={"KUBECONFIG": str(host.cluster.kubeconfig)}, timeout_seconds=300)
    assert host.output_in("deploy/wiki", inputs) == ["third", "theme=dark", "s3cret"]
    for name in ("pages", "uploads"):
        assert host.files("deploy/wiki", f"/{name}") == files_with(name)


def check_disks_and_earlier_data(host):
    for name in ("btrfs", "ext4"):
        assert host.files("deploy/files", f"/{name}") == files_with(name)
    snapshot = {"apiGroup": "snapshot.storage.k8s.io", "kind": "VolumeSnapshot", "name": "before"}
    host.space.create(claim("snapshot", "64Mi", storageClassName="disk", dataSource=snapshot))
    host.run("revert pvc/trashed --yes")
    for name in ("snapshot", "trashed"):
        host.space.create(user(name, name))
        assert host.files(name, "/data") == files_with(name)
    # The oldest backup is the release's. This version may have added one since it started.
    oldest = min(json.loads(host.run("volume list-backups btrfs -o json"))["backups"], key=lambda each: each["at"])
    host.run(f"volume restore btrfs --from {oldest['id']} --yes")
    assert host.files("deploy/files", "/btrfs") == files_with("backup")


def check_applications(host):
    assert host.output_in("deploy/shop", "echo $API_KEY ${REDIS_URL%%:*}") == ["k3y", "redis"]
    answer = "database shell cache -- get answer"
    until("the cache has its data", lambda: host.run(answer, check=False), holds="42".__eq__, seconds=120)
    until("the built image runs", lambda: host.host.run(["pgrep", "-x", "pause"], check=False).stdout, holds=bool)
    end_interrupted_release(host)
    assert host.output_in("deploy/queue", "echo step=$STEP") == ["step="]


def end_interrupted_release(host):
    def unfinished_releases():
        # The release runs its command again, unless its deadline has passed. Either way, it must be undone.
        for pid in host.host.run(["pgrep", "-xf", "sleep 9999"], check=False).stdout.split():
            host.host.run(["kill", "-KILL", pid], check=False)
        operations = json.loads(host.run("get operations -o json"))["items"]
        statuses = (each["status"] for each in operations if each["metadata"]["name"].startswith("release-"))
        return [each for each in statuses if each["phase"] not in ("Succeeded", "Failed")]

    until("the interrupted release has ended", unfinished_releases, holds=lambda found: not found, seconds=60)


@pytest.mark.slow
@pytest.mark.parametrize(("release", "before_deletion"), [("e66592f1", "2027-01-05 12:30:10+00:00")])
def test_deleted_database_returns_from_its_backup_and_wal_archive(host, before_deletion):
    def orders():
        return host.run("database shell orders -- -Atc 'select number from orders order by 1'").split()

    host.boot()
    end_interrupted_release(host)  # a restore would wait for it
    image = database_images.push(host.cluster, "postgres:18")
    host.run(f"database create postgres orders --size 256Mi --image {image} --deleted-data restore")
    assert orders() == ["1", "2"]  # only the archive has the second row
    host.run("database shell orders -- -c 'insert into orders values (3)'")
    host.run(f"database restore orders --at '{before_deletion}' --yes")
    assert orders() == ["1", "2"]
