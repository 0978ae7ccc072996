"""Build and serve fresh projects with the Dockerfiles that `deploy` writes."""

from __future__ import annotations

import re
import shutil

import pytest

from tests.cluster.api import until
from tests.cluster.ingress.asking import ask
from tests.support.cluster.one_host import Shell, one_host
from tests.support.cluster.starter_projects import ENVIRONMENT, starter_projects

pytestmark = pytest.mark.slow

BASES = ("library/python:3.11-slim", "library/node:18-slim", "nginxinc/nginx-unprivileged:stable-alpine")
API = "from fastapi import FastAPI\napp = FastAPI()\n@app.get('/')\ndef home():\n    return 'hello'\n"


@pytest.fixture(scope="module")
def lab(session_lab_of):
    with one_host(session_lab_of) as lab:
        shell, names = Shell(lab, "images"), " ".join(f"docker.io/{each}" for each in BASES)
        changes = " ".join(f"-c 'ENV {each}'" for each in ENVIRONMENT)
        shell(f"""podman import -q {changes} -c 'CMD ["nginx"]' {starter_projects()}/base.tar base""")
        shell(f"podman tag base {names}; podman save -qmo bases.tar {names}; orchestr8 image load bases.tar")
        yield lab


def deploy(lab, name, files):
    """Return the project's shell, and a function that gets a page."""
    shell, host = Shell(lab, name), f"{name}.test"
    if (fresh := starter_projects() / "projects" / name).exists():
        shutil.copytree(fresh, shell.directory, dirs_exist_ok=True)
    for path, text in (files | {".env": "PASSWORD=secret"}).items():
        (shell.directory / path).write_text(text)
    trust = shell.trust_as_printed(shell(f"orchestr8 deploy . --write-dockerfile --host {host}"))
    assert int(shell(f"orchestr8 exec deploy/{name} -- sh -ec 'test ! -e .env -a ! -e /site/.env; id -u'")) > 0
    return shell, lambda path: ask(shell.host.ip, host, path, trust=trust)


def test_django_with_a_procfile(lab):
    procfile = "clock: echo port $PORT; sleep 1000\nseed: python manage.py flush --no-input\n"
    files = {"requirements.txt": "django\n", "runtime.txt": "python-3.11", "Procfile": procfile}
    shell, get = deploy(lab, "blog", files)
    assert "The install worked successfully" in get("/")[1]
    assert get("/static/admin/css/base.css")[0] == 200
    assert shell("orchestr8 logs deploy/blog-clock") == "port 8000\n"
    (shell.directory / "blog/new.py").touch()
    (shell.directory / "Procfile").write_text(procfile.replace("echo port", "cat blog/new.py || exit; echo new"))
    output = shell("orchestr8 scale deploy/blog-clock --replicas 2; orchestr8 deploy . 2>&1")
    assert "No migrations to apply" in output  # the volume has kept the first release's database
    assert "`seed` is not started" in output and "seed" not in shell("orchestr8 get deployments")
    assert shell("orchestr8 get deploy/blog-clock -o jsonpath={.spec.replicas}").strip() == "2"
    shell("orchestr8 exec deploy/blog-clock -- test -e blog/new.py")
    shell("orchestr8 rollout undo app/blog")
    logs = "orchestr8 logs deploy/blog-clock"
    until("the old command runs", lambda: shell.run(logs).stdout, holds=lambda text: "port 8000" in text, seconds=120)


def test_fastapi_with_uv(lab):
    lock = (starter_projects() / "projects/api/uv.lock").read_text().replace("../../wheels", "../wheels")
    assert deploy(lab, "api", {"main.py": API, "uv.lock": lock})[1]("/") == (200, '"hello"')


def test_express(lab):
    assert deploy(lab, "express", {".nvmrc": "v18\n"})[1]("/users") == (200, "respond with a resource")


def test_vite(lab):
    _, get = deploy(lab, "vite", {".node-version": "18"})
    (script,) = re.findall(r'src="(/assets/.*?)"', get("/any/route")[1])
    assert "Hello Vite" in get(script)[1]


def test_static_files(lab):
    _, get = deploy(lab, "pages", {"index.html": "home", ".htpasswd": "secret"})
    assert get("/") == (200, "home")
    assert [get(each)[0] for each in ("/missing", "/Dockerfile", "/.htpasswd")] == [404, 404, 404]
