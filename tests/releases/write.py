"""Have the last release write its data into its directory. README.md says when and how to run this."""

from __future__ import annotations

import json
import shlex
import shutil
import subprocess
import tempfile
from pathlib import Path

from tests.cluster.api import is_live, until
from tests.cluster.cluster import Cluster
from tests.cluster.data import database_images
from tests.cluster.lab import Lab, registry
from tests.cluster.manifests import FOR_EVER, config_map, container, deployment, service, stateful_set
from tests.cluster.space import Space
from tests.cluster.volumes.objects import claim, gone, mount, of_claim, secret
from tests.support.cli.released import COMMIT, released_program
from tests.support.git_server import git_server

TARGET = "/var/lib/backup-target"
TIMED_OUT = 7
OUTPUT = "/root/output"
# Writes the files that the tests expect in every volume. $1 is the directory, and $2 the text.
FILL = """cd $1; echo $2 >note; mkdir -p private; echo hidden >private/key; ln -sf note link
chown -R 1234:5678 private; chmod 750 private; chmod 600 private/key; sync"""
# A program that only waits. The cluster backs up built images, and BusyBox alone would double the fixture's size.
PAUSE = 'void _start(void) { for (;;) __asm__ volatile("syscall" : : "a"(34)); }'
# With these thresholds, a young cluster has a Raft snapshot and a short log, as an old one does.
COMPACT_EARLY = """
LOG_ENTRIES_BEFORE_SNAPSHOT, LOG_ENTRIES_KEPT_AFTER_SNAPSHOT, JOURNAL_SEGMENT_BYTES = 40, 5, 32 * KIB
"""


class Writer:
    def __init__(self, cluster, repository):
        self.cluster, self.repository = cluster, repository
        self.host, self.space = cluster.masters[0], Space(cluster.api, "default")

    def run(self, line, *, stdin=None, code=0):
        print(f"orchestr8 {line}", flush=True)
        command = [*self.cluster.programs["h1"], *shlex.split(line)]
        env = {"KUBECONFIG": str(self.cluster.kubeconfig)}
        done = self.host.run(command, env=env, input=stdin, check=False, timeout_seconds=400)
        assert done.returncode == code, done.stdout + done.stderr
        return done.stdout

    def apply(self, *objects):
        self.run("apply -f -", stdin="\n---\n".join(map(json.dumps, objects)))

    def fill(self, workload, **texts):
        """Fill each named top-level directory of a workload's pod."""
        self.run(f"rollout status {workload}")
        for directory, text in texts.items():
            self.run(f"exec {workload} -- sh -ec {shlex.quote(FILL)} fill /{directory} {text}")

    def write_manifests(self):
        main = container(envFrom=[{"secretRef": {"name": "login"}}], resources={"limits": {"memory": "64Mi"}})
        backend = {"service": {"name": "web", "port": {"number": 80}}}
        rule = {"host": "web.test", "http": {"paths": [{"path": "/", "pathType": "Prefix", "backend": backend}]}}
        job = {"template": {"spec": {"containers": [container("true")], "restartPolicy": "Never"}}}
        db = stateful_set("ledger", replicas=1, containers=[container(volumeMounts=[mount("data", "/data")])])
        db["spec"]["volumeClaimTemplates"] = [{"metadata": {"name": "data"}, "spec": claim("data")["spec"]}]
        schema = {"type": "object", "x-kubernetes-preserve-unknown-fields": True}
        self.apply(
            secret("login", PASSWORD="hunter2"),
            config_map("greeting", text="grüß dich"),
            deployment("web", replicas=1, containers=[main]),
            service("web", type="NodePort"),
            _object("networking.k8s.io/v1", "Ingress", "web", spec={"rules": [rule]}),
            _object("networking.k8s.io/v1", "NetworkPolicy", "web", spec={"podSelector": {}, "ingress": [{}]}),
            _object(
                "batch/v1",
                "CronJob",
                "report",
                spec={"schedule": "@daily", "suspend": True, "jobTemplate": {"spec": job}},
            ),
            db,
        )
        self.fill("statefulset/ledger", data="ledger")
        self.run("rollout status deploy/web")
        self.apply(deployment("web", replicas=1, containers=[main | {"env": [{"name": "REVISION", "value": "2"}]}]))
        self.run("rollout status deploy/web")
        self.run(f"volume backup data-ledger-0 -o {OUTPUT}/volume.tar")
        version = {"name": "v1", "served": True, "storage": True, "schema": {"openAPIV3Schema": schema}}
        names = {"kind": "Widget", "plural": "widgets"}
        spec = {"group": "example.com", "scope": "Namespaced", "names": names, "versions": [version]}
        self.apply(_object("apiextensions.k8s.io/v1", "CustomResourceDefinition", "widgets.example.com", spec=spec))
        self.run("wait --for=condition=Established crd/widgets.example.com")
        self.apply(_object("example.com/v1", "Widget", "gear", spec={"teeth": 12}))
        self.apply(config_map("deleted", text="from the history"))
        self.run("delete configmap deleted")

    def write_project(self):
        """Release a Compose project twice, with another value in its file of variables."""
        volumes = ["pages:/pages", "./wiki.conf:/etc/wiki.conf:ro", "/var/lib/wiki-uploads:/uploads"]
        web = {"image": registry.BUSYBOX, "command": ["sh", "-c", FOR_EVER], "restart": "always", "expose": [8080]}
        web |= {"env_file": "wiki.env", "secrets": ["token"], "volumes": volumes}
        project = {"services": {"wiki": web}, "volumes": {"pages": {}}, "secrets": {"token": {"file": "token"}}}
        self.host.run(["mkdir", "/var/lib/wiki-uploads"])
        for name, text in {
            "compose.yaml": json.dumps(project),
            "wiki.conf": "theme=dark\n",
            "token": "s3cret\n",
        }.items():
            self.host.write(f"/root/wiki/{name}", text)
        for title in ("first", "second"):
            self.host.write("/root/wiki/wiki.env", f"TITLE={title}\n")
            self.run("compose -f /root/wiki/compose.yaml -n default up --wait --bind-node h1")
        self.fill("deploy/wiki", pages="pages", uploads="uploads")

    def write_source(self):
        self.repository.commit({"manifests/motd.yaml": config_map("motd", text="from git")})
        self.run(f"source add {self.repository.url} --name manifests --path manifests")

    def write_volumes(self):
        """Write a btrfs volume with a snapshot, an ext4 volume, and an entry in the trash."""
        ext4 = _object("storage.k8s.io/v1", "StorageClass", "ext4", provisioner="orchestr8.io/disk")
        ext4 |= {"parameters": {"fsType": "ext4"}, "volumeBindingMode": "WaitForFirstConsumer"}
        classes = {"btrfs": "disk", "ext4": "ext4", "trashed": "local"}

        def files(*names):
            main = container(volumeMounts=[mount(each, f"/{each}") for each in names])
            return deployment("files", replicas=1, containers=[main], volumes=[of_claim(each) for each in names])

        self.apply(
            ext4, *(claim(name, "64Mi", storageClassName=each) for name, each in classes.items()), files(*classes)
        )
        self.fill("deploy/files", btrfs="snapshot", ext4="ext4", trashed="trashed")
        source = {"source": {"persistentVolumeClaimName": "btrfs"}}
        self.apply(_object("snapshot.storage.k8s.io/v1", "VolumeSnapshot", "before", spec=source))
        self.run("wait --for=jsonpath={.status.readyToUse}=true volumesnapshot/before")
        self.apply(files("btrfs", "ext4"))
        self.fill("deploy/files", btrfs="backup")
        self.run("delete pvc trashed")
        gone(self.space, "PersistentVolumeClaim", "trashed")

    def write_backups(self):
        self.host.run(["mkdir", TARGET])
        self.run(f"backup target set file://{TARGET}")
        self.run("volume backup btrfs")
        self.run("volume backup data-ledger-0")
        self.fill("deploy/files", btrfs="btrfs")

    def write_wal_archive(self):
        """Leave only the backups of a database: one row is in its base backup, and the other only in its WAL."""

        def query(statement):
            return self.run(f"database shell orders -- -Atc {shlex.quote(statement)}").strip()

        self.run(
            f"database create postgres orders --size 256Mi --image {database_images.push(self.cluster, 'postgres:18')}"
        )
        # Half of a new database's size is the WAL of initdb.
        shrink = ("alter system set wal_recycle = off", "select pg_reload_conf()")
        for statement in (*shrink, *("select pg_switch_wal()", "checkpoint") * 2):
            self.run(f"database shell orders --admin -- -c {shlex.quote(statement)}")
        query("create table orders as select 1 as number")
        self.run("volume backup orders-postgres18")
        query("insert into orders values (2)")
        until(
            "the archive has begun", lambda: self.run("database list"), holds=lambda text: "to now" in text, seconds=120
        )
        self.run("database delete orders --yes")
        gone(self.space, "PersistentVolumeClaim", "orders-postgres18", seconds=120)
        until(
            "its data is in the trash", lambda: self.run("volume list --deleted"), holds=lambda text: "orders" in text
        )
        self.run("volume purge orders-postgres18 --yes")

    def write_unfinished_release(self):
        """Leave an operation that is still running its release command."""
        deploy = f"deploy --name queue --image {registry.WEB} --port 8080"
        self.run(deploy)
        words = shlex.split(f"{deploy} -e STEP=2 --release-command 'sleep 9999'")
        env, search = {"KUBECONFIG": str(self.cluster.kubeconfig)}, ["pgrep", "-xf", "sleep 9999"]
        with self.host.popen([*self.cluster.programs["h1"], *words], env=env) as client:
            until("the command runs", lambda: self.host.run(search, check=False).stdout, holds=bool, seconds=120)
            client.kill()

    def write_application(self):
        self.host.write("/root/shop.env", "API_KEY=k3y\n")
        options = (
            "--name shop --port 8080 --host shop.test -e COLOR=red --volume /data:64Mi "
            "--database cache --env-file /root/shop.env --release-command true"
        )
        self.run(f"deploy --image {registry.WEB} {options}")
        self.fill("deploy/shop", data="shop")
        self.run(f"deploy --image {registry.WEB2} --name shop")

    def write_databases(self):
        """Only Valkey runs, because even the empty data directory of another engine takes megabytes."""
        self.run(f"database create valkey cache --size 256Mi --image {database_images.push(self.cluster, 'valkey:1')}")
        self.run("database shell cache -- set answer 42")
        self.run("database shell cache -- save")
        for engine in ("postgres", "mariadb"):
            image = f"--image registry.lab:5000/{engine}:18"
            self.run(f"database create {engine} {engine} {image} --storage-class local --timeout 0s", code=TIMED_OUT)
            self.run(f"scale deploy/{engine} --replicas=0")

    def write_followed_branch(self):
        gcc = ["gcc", "-static", "-nostdlib", "-s", "-xc", "-", "-o", self.cluster.lab.directory / "pause"]
        subprocess.run(gcc, input=PAUSE, text=True, check=True)
        dockerfile = b'FROM scratch\nCOPY --chmod=755 pause /pause\nCMD ["/pause"]\n'
        self.repository.commit({"Dockerfile": dockerfile, "pause": gcc[-1].read_bytes()})
        self.run(f"deploy {self.repository.url} --name blog --branch main -e COLOR=blue")

    def write_all(self):
        self.host.run(["mkdir", OUTPUT])
        self.apply(_object("orchestr8.io/v1", "ClusterSettings", "cluster", spec={"ingress": {"enabled": True}}))
        self.write_manifests()
        self.write_project()
        self.write_source()
        self.write_databases()
        self.write_application()
        self.write_volumes()
        self.write_followed_branch()
        self.write_backups()
        self.write_wal_archive()
        self.write_unfinished_release()
        self.run("delete events --all -n default")  # encrypted files do not compress
        self.run("secrets rotate-key --wait")
        self.apply(config_map("last", text="written last"))
        until(
            "all pods have settled",
            lambda: self.space.objects("Pod"),
            holds=lambda pods: all(is_live(p) or p["status"]["phase"] == "Succeeded" for p in pods),
            seconds=120,
        )
        self.run(f"export {OUTPUT}/export.yaml")
        self.run("backup create")
        self.run(f"backup get latest -o {OUTPUT}/cluster.o8b")

    def pack(self, directory):
        """Shut the host down, and copy its files."""
        for role in ("worker", "master"):
            self.cluster.stop("h1", role)
        self.host.run(["sync"], timeout_seconds=300)
        self.host.power_off()
        self.host.boot()
        self.host.run(["cp", "/var/lib/orchestr8/master/pki/recovery.key", OUTPUT])
        # Keep only the newest of the target's copies of the state.
        key = f"--recovery-key-file {OUTPUT}/recovery.key"
        variables = self.run(f"backup restic-env --target file://{TARGET} {key}")
        self.host.run(["sh", "-ec", f"{variables}\nrestic forget --no-cache --keep-last 1 --group-by host --prune"])
        self.host.run(["find", "/var/lib/orchestr8", "-name", "*.img", "-exec", "fallocate", "--dig-holes", "{}", ";"])
        paths = "etc/orchestr8 var/lib/orchestr8 var/lib/backup-target var/lib/wiki-uploads root/wiki"
        tar = f"tar --sparse --numeric-owner --exclude=raft/reserve --exclude='*.o8b' -c {paths}"
        self.host.run(["sh", "-c", f"{tar} | xz -6 >{OUTPUT}/host.tar.xz"], timeout_seconds=600)
        shutil.copytree(self.host.path_on_disk(OUTPUT), directory, dirs_exist_ok=True, copy_function=shutil.copyfile)


def _object(api_version, kind, name, **fields):
    return {"apiVersion": api_version, "kind": kind, "metadata": {"name": name}, **fields}


def main():
    with tempfile.TemporaryDirectory() as temporary:
        source = Path(temporary, "release")
        program = released_program(source)
        with (source / "orchestr8/limits.py").open("a") as limits:
            limits.write(COMPACT_EARLY)
        with Lab(["h1"], registry=True) as lab, Cluster(lab, ["h1"], ["h1"]) as cluster:
            registry.start(lab)
            cluster.programs["h1"] = program
            cluster.start_masters()
            cluster.start_workers()
            with git_server(Path(temporary), host="10.77.0.1", inside=cluster.inside) as repository:
                writer = Writer(cluster, repository)
                writer.write_all()
                writer.pack(Path(__file__).with_name(COMMIT))


if __name__ == "__main__":
    main()
