"""Applications that move with their data: to another name, another namespace and an unrelated cluster."""

from __future__ import annotations

import json
import shutil
import subprocess
import tarfile

import pytest

from tests.cluster.api import until
from tests.cluster.cluster import KUBECTL, Cluster
from tests.cluster.data import database_images
from tests.cluster.data.databases import Databases
from tests.cluster.ingress.conftest import ingress_enabled
from tests.cluster.lab import registry
from tests.cluster.space import Space
from tests.kubernetes.server import Server
from tests.support.git_server import git_server

pytestmark = pytest.mark.slow

_POSTGRES = f"postgres:{database_images.OLD_POSTGRES}"
_DOCKERFILE = """\
FROM {image}
COPY . /site/
EXPOSE 8080
CMD trap exit TERM; httpd -f -p 8080 -h /site & wait
"""
_SHOP = """#!/bin/sh
echo; echo "$(psql "$DATABASE_URL" -Atc 'select string_agg(note, chr(44) order by note) from notes')" \
  "$(cat /data/upload)" "$(stat -c %u:%g:%a /data/upload)" "$SITE"
"""
# Each number is stored in the database first, so at any instant the file has the same number or the one before.
_COUNTER = """i=0; while [ ! -e /tmp/stop ]; do
i=$((i + 1)); psql "$DATABASE_URL" -qc "update counter set n = $i"; echo $i >/data/new; mv /data/new /data/count; done
"""
_COMPOSE = """\
name: wiki
services:
  web:
    build: .
    ports: ["80:8080"]
    volumes: ["pages:/pages", "./uploads:/uploads"]
  store:
    image: {image}
    command: sh -c 'trap exit TERM; httpd -f -p 9000 -h /store & wait'
    volumes: ["store:/store"]
volumes: {{pages: null, store: null}}
"""
_WIKI = "#!/bin/sh\necho; echo $(cat /pages/text /uploads/text) $(wget -qO- http://store:9000/text)\n"


@pytest.fixture(scope="module")
def other_cluster(session_lab_of):
    """A cluster that has its own network, CA and registry, and does not serve Ingresses yet."""
    with session_lab_of("m1", "w1", registry=True) as lab, Cluster(lab, ["m1"], ["w1"]) as cluster:
        registry.start(lab)
        cluster.start_masters()
        cluster.start_workers()
        yield cluster


@pytest.fixture
def here(cluster, space):
    before = _namespaces(cluster)
    with ingress_enabled(cluster):
        yield Databases(cluster, space)
        for name in _namespaces(cluster) - before:
            cluster.cli("delete", "namespace", name, timeout_seconds=180)


def _namespaces(cluster):
    return {each["metadata"]["name"] for each in cluster.api.items("/api/v1/namespaces")}


def _in(cluster, namespace):
    return Databases(cluster, Space(cluster.api, namespace))


def _page(cluster, host):
    node = cluster.workers[0]
    command = ["curl", "-sk", "--resolve", f"{host}:443:{node.ip}", f"https://{host}/cgi-bin/page"]
    return node.run(command, check=False).stdout.strip()


def _project(directory, image, page):
    (directory / "cgi-bin").mkdir(parents=True)
    (directory / "Dockerfile").write_text(_DOCKERFILE.format(image=image))
    (directory / "cgi-bin/page").write_text(page)
    (directory / "cgi-bin/page").chmod(0o755)
    return directory


def _versions(client):
    kinds = ("Deployment", "Pod", "Secret", "PersistentVolumeClaim")
    found = (each["metadata"] for kind in kinds for each in client.space.objects(kind))
    return {(each["name"], each["uid"], each.get("generation")) for each in found if "-export-" not in each["name"]}


def _wait_for_cleanup(client):
    def leftovers():
        found = (*client.space.objects("Pod"), *client.space.objects("PersistentVolumeClaim"))
        names = [each["metadata"]["name"] for each in found] + client.trash().split()
        return [each for each in names if "db-export-" in each]

    until("the export's database is gone", leftovers, holds=lambda names: not names, seconds=120)


def _interrupt(client, text, *arguments):
    """Kill the command once it has printed the text."""
    streams = {"stdout": subprocess.PIPE, "stderr": subprocess.STDOUT, "text": True}
    with client.cluster.lab.popen_outside(client.command(*arguments), **streams) as process:
        assert any(text in line for line in process.stdout), f"it did not print {text}"
        process.kill()


def _check_on_kubernetes(export, tmp_path):
    """Each export gets a server of its own, because no controller would finish the deletion of a namespace."""
    with Server(tmp_path / "kubernetes") as server:
        _apply_files(server, export, tmp_path)


def _apply_files(server, export, tmp_path):
    for file in sorted((export / "kubernetes").iterdir()):
        options = ["--kubeconfig", server.kubeconfig, "--cache-dir", tmp_path / "kubectl"]
        command = [KUBECTL, *options, "apply", "--validate=strict", "--warnings-as-errors", "-f", file]
        done = subprocess.run(command, capture_output=True, text=True, check=False)
        assert done.returncode == 0, done.stderr
        namespace = json.loads((export / "export.json").read_text())["namespace"]
        # No controller creates this account, which pods need.
        subprocess.run(
            [KUBECTL, *options, "create", "sa", "default", "-n", namespace], capture_output=True, check=False
        )


@pytest.mark.cannot("read a neighbour's objects or data, unless the export had `--include-shared`")
def test_directory_deploy_moves_with_its_database(cluster, other_cluster, here, tmp_path):
    image, export = database_images.push(cluster, _POSTGRES), tmp_path / "export"
    source = _project(tmp_path / "shop", image, _SHOP)
    here.run("database", "create", "postgres", "db", "--size=512Mi", "--image", image)
    here.shell(
        "-c", "create table notes (note text); insert into notes values ('a'); create table counter as select 0 n"
    )
    options = ["--volume=/data:64Mi", "--database=db", "--ephemeral-path=/var/lib/postgresql"]
    here.run("deploy", str(source), *options, "--host=shop.lab", "-e", "SITE=https://shop.lab")
    here.run("create", "cronjob", "mail", "--from=deploy/shop", "--schedule=0 0 1 1 *", "--", "true")
    here.run("deploy", "--image", registry.WEB, "--name=blog", "--volume=/posts:64Mi", "-e", "KEY=private")
    upload = "echo photo >/data/upload; chown 12:34 /data/upload; chmod 640 /data/upload"
    here.run("exec", "deploy/shop", "--", "sh", "-c", upload)
    page, before = "a photo 12:34:640 https://shop.lab", _versions(here)
    assert _page(cluster, "shop.lab") == page

    _interrupt(here, "dumping database", "export", "app/shop", f"{export}/")
    assert "it was interrupted" in here.run("import", str(export), "--name=other", check=False)
    _wait_for_cleanup(here)
    counter = cluster.lab.popen_outside(here.command("exec", "deploy/shop", "--", "sh", "-c", _COUNTER))
    until("it counts", lambda: here.shell("-Atc", "select n > 3 from counter"), holds=lambda it: it == "t")
    assert "not of one instant" not in here.run("export", "app/shop", str(export))
    here.run("exec", "deploy/shop", "--", "touch", "/tmp/stop")
    counter.wait(60)
    _check_directory(export)
    _wait_for_cleanup(here)
    assert _versions(here) == before

    assert "overwrites nothing" in here.run("import", str(export), check=False)
    assert "is not empty" in here.run("export", "app/shop", str(export), check=False)
    printed = here.run("import", str(export), "--name=trial", "--host=trial.lab")
    assert printed.rindex("/trial-db created") < printed.index("filled from"), "the server starts during the upload"
    assert _page(cluster, "trial.lab") == page.replace("shop.lab", "trial.lab")
    here.run("database", "shell", "trial-db", "--", "-c", "insert into notes values ('trial')")
    assert _page(cluster, "trial.lab").startswith("a,trial ") and _page(cluster, "shop.lab") == page
    assert before < _versions(here)
    (source / "new").write_text("version")
    here.run("deploy", str(source), "--name=trial")
    assert _page(cluster, "trial.lab").startswith("a,trial photo")
    follower = here.space.get("CronJob", "trial-mail")["spec"]["jobTemplate"]["spec"]["template"]["spec"]
    main = here.space.get("Deployment", "trial")["spec"]["template"]["spec"]["containers"][0]
    assert (follower["containers"][0]["image"], follower["containers"][0]["env"]) == (main["image"], main["env"])

    _check_move_of_domain(cluster, here, tmp_path / "final")
    _check_other_cluster(other_cluster, export, page, tmp_path)
    _check_on_kubernetes(export, tmp_path)


def _check_directory(export):
    files = sorted(each for each in export.rglob("*") if each.is_file())
    assert {each.stat().st_mode & 0o077 for each in (export, *export.rglob("*"))} == {0}
    subprocess.run(["sha256sum", "--quiet", "-c", "SHA256SUMS"], cwd=export, check=True)
    assert not [each for each in files if each.suffix != ".tar" and "blog" in each.read_text()]
    assert [each.name for each in files if each.parent.name == "volumes"] == ["shop-data.tar"]
    with tarfile.open(export / "volumes/shop-data.tar") as tar:
        in_file = int(tar.extractfile("./count").read())
    in_database = (export / "databases/db.sql").read_text().partition("COPY public.counter (n) FROM stdin;")[2]
    assert int(in_database.split()[0]) - in_file in (0, 1), "the files and the dump are not of one instant"


def _check_move_of_domain(cluster, here, export):
    here.shell("-c", "insert into notes values ('last')")
    assert "orchestr8 scale deployment/shop" in here.run("export", "app/shop", f"{export}/", "--stop")
    assert here.space.get("Deployment", "shop")["spec"]["replicas"] == 0
    there = _in(cluster, "export-moved")
    assert f"orchestr8 delete ingress shop -n {here.space.name}" in there.run("import", str(export))
    assert not there.space.objects("Ingress") and not there.space.get("CronJob", "mail")["spec"]["suspend"]
    there.shell("-c", "insert into notes values ('new')")
    here.run("delete", "ingress", "shop")
    assert there.run("import", str(export)).count(" created") == 1
    assert _page(cluster, "shop.lab").startswith("a,last,new photo")


def _check_other_cluster(cluster, export, page, tmp_path):
    database_images.push(cluster, _POSTGRES)
    there, damaged = _in(cluster, "client"), shutil.copytree(export, tmp_path / "damaged")
    for file in (each for name in ("databases", "images", "volumes") for each in (damaged / name).iterdir()):
        intact = file.read_bytes()
        file.write_bytes(intact[:-1])
        assert "does not match its checksum" in there.run("import", str(damaged), check=False)
        file.write_bytes(intact)
    assert "dry run" in there.run("import", str(export), "--dry-run")
    assert "client" not in _namespaces(cluster) and "localhost/client" not in cluster.cli("image", "list")
    for text in ("pvc/shop-data created", "filled from", "Importing "):
        _interrupt(there, text, "import", str(export))
        assert not [each for each in there.space.objects("Deployment") if each["metadata"]["name"] == "shop"]
    there.run("import", str(export))
    assert _page(cluster, "shop.lab") == page
    # The first check of a site is spread over a minute.
    until("it is healthy", lambda: there.run("get", "app", "shop"), holds=lambda text: "Healthy" in text, seconds=90)


def test_image_deploy_moves_with_every_engine(cluster, other_cluster, here, tmp_path):
    """A server with a second database is loaded from its files, because its dump has only one."""
    engines = {"db": "mariadb:1", "cache": "valkey:1", "jobs": _POSTGRES}
    for name, image in engines.items():
        database_images.push(other_cluster, image)
        options = ["--size=512Mi", "--image", database_images.push(cluster, image)]
        here.run("database", "create", image.partition(":")[0], name, *options)
    here.shell("-e", "create table notes (note text); insert into notes values ('Größe')")
    here.run("database", "shell", "cache", "--", "set", "key", "value")
    here.run("database", "shell", "jobs", "--", "-c", "create database queue")
    databases = ["--database=db", "--database=cache", "--database=JOBS_URL=jobs"]
    here.run("deploy", "--image", registry.WEB, "--name=crm", *databases)
    here.run("deploy", "--image", registry.WEB, "--name=report", "--database=db")
    command = ("export", "app/crm", f"{tmp_path}/crm/")
    assert "database/db is also used by app/report" in " ".join(here.run(*command, check=False).split())
    here.run(*command, "--include-shared")
    assert sorted(each.name for each in (tmp_path / "crm/volumes").iterdir()) == [
        "cache-valkey.tar",
        f"jobs-{_POSTGRES.replace(':', '')}.tar",
    ]
    _wait_for_cleanup(here)

    there = _in(other_cluster, "crm")
    there.run("import", str(tmp_path / "crm"))
    assert there.shell("-Ne", "select note from notes") == "Größe"
    assert "value" in there.run("database", "shell", "cache", "--", "get", "key")
    assert "queue" in there.run("database", "shell", "jobs", "--", "-Atc", "select datname from pg_database")
    assert {each["metadata"]["name"] for each in there.space.objects("Deployment")} == {"crm", *engines}
    _check_on_kubernetes(tmp_path / "crm", tmp_path)


def test_git_deploy_moves_without_its_repository(cluster, other_cluster, here, tmp_path):
    source = _project(tmp_path / "source", registry.BUSYBOX, "#!/bin/sh\necho; cat /data/text\n")
    (source / "Dockerfile").write_text((source / "Dockerfile").read_text() + "RUN chmod +x /site/cgi-bin/page\n")
    with git_server(tmp_path, host="10.77.0.1", inside=cluster.inside) as repository:
        repository.commit({name: (source / name).read_bytes() for name in ("Dockerfile", "cgi-bin/page")})
        options = ["--name=docs", "--host=docs.lab", "--branch=main", "--volume=/data:64Mi", "--storage-class=local"]
        here.run("deploy", repository.url, *options)
        here.run("exec", "deploy/docs", "--", "sh", "-c", "echo manual >/data/text")
        assert "there are no snapshots of docs-data" in here.run("export", "app/docs", f"{tmp_path}/docs/")
        here.run("export", "app/docs", f"{tmp_path}/final/", "--stop")
    assert f"orchestr8 deploy {repository.url} --name=docs" in _in(other_cluster, "docs").run(
        "import", f"{tmp_path}/final"
    )
    assert _page(other_cluster, "docs.lab") == "manual"


def test_compose_project_moves_under_another_name(cluster, other_cluster, here, tmp_path):
    source, export = _project(tmp_path / "wiki", registry.BUSYBOX, _WIKI), tmp_path / "export"
    (source / "compose.yaml").write_text(_COMPOSE.format(image=registry.BUSYBOX))
    (source / "uploads").mkdir()
    here.run("deploy", str(source), "--host=wiki.lab")
    here.run("exec", "deploy/web", "--", "sh", "-c", "echo page >/pages/text; echo upload >/uploads/text")
    here.run("exec", "deploy/store", "--", "sh", "-c", "echo stored >/store/text")
    here.run("export", "app/wiki", f"{export}/")
    _check_on_kubernetes(export, tmp_path)
    assert "choose another namespace" in here.run("import", str(export), "--name=notes", check=False)

    there = _in(other_cluster, "notes")
    there.run("import", str(export), "--name=notes", "--host=notes.lab")
    assert _page(other_cluster, "notes.lab") == "page upload stored"
    claims = {each["metadata"]["uid"] for each in there.space.objects("PersistentVolumeClaim")}
    (source / "new").write_text("version")
    there.run("deploy", str(source), "--name=notes")
    assert _page(other_cluster, "notes.lab") == "page upload stored"
    assert {each["metadata"]["uid"] for each in there.space.objects("PersistentVolumeClaim")} == claims
    assert there.run("get", "apps", "-o", "name").split() == ["application.ops.orchestr8.io/notes"]
