"""Tests of writing a first Dockerfile. tests/cluster/data/test_starter_projects.py builds such files."""

from __future__ import annotations

import pytest

from orchestr8.api.application import WorkerSpec
from orchestr8.applications.objects import DeployOptions
from orchestr8.applications.release_request import ReleaseRequest
from orchestr8.cli.applications.deploy.starter import ensure_dockerfile, with_procfile
from orchestr8.cli.output.failures import Failure
from orchestr8.errors import BadRequest
from tests.support.starter import compose_dockerfile

PYTHON = {"requirements.txt": "flask", "app.py": "site = Flask(__name__)"}
NODE = {"package.json": "{}", "server.js": ""}


@pytest.mark.parametrize(
    ("files", "expected"),
    [
        (PYTHON, "--threads 4 app:site"),
        (PYTHON | {".python-version": "# pinned\n3.12.4\n"}, "python:3.12.4-slim"),
        (PYTHON | {"pyproject.toml": 'requires-python = ">=3.9"'}, "python:3.13-slim"),
        (PYTHON | {"pyproject.toml": 'requires-python = ">=3.14"'}, "python:3.14-slim"),
        (PYTHON | {"pyproject.toml": 'requires-python = "<3.12,>=3.10.2"'}, "python:3.10-slim"),
        (PYTHON | {"poetry.lock": ""}, "RUN poetry install"),
        (PYTHON | {"requirements.txt": "-r base.txt"}, ". .\nRUN pip install -r"),
        (PYTHON | {"Procfile": 'web: A=1 run "$PORT"'}, r'CMD ["sh", "-c", "A=1 exec run \"$PORT\""]'),
        (NODE | {"package.json": '{"engines": {"node": "^20.9.0"}}'}, "node:20-slim"),
        (NODE | {".tool-versions": "ruby 3\nnodejs 22.1.0"}, "node:22.1.0-slim"),
        (NODE | {".tool-versions": "nodejs\t22.1.0"}, "node:22.1.0-slim"),
        (NODE | {".nvmrc": "\n", ".node-version": "v20"}, "node:20-slim"),
        (PYTHON | {"runtime.txt": "python-3.11.4"}, "python:3.11.4-slim"),
        (NODE | {"Procfile": "web: say a\u2028b: c"}, r"exec say a\u2028b: c"),
        (NODE | {"pnpm-lock.yaml": ""}, "pnpm install --frozen-lockfile"),
        ({"package.json": '{"scripts": {"start": "vite", "build": "tsc && vite build"}}'}, "/app/dist /site"),
    ],
)
def test_the_dockerfile_follows_the_project(files, expected):
    assert expected in compose_dockerfile(files)


@pytest.mark.parametrize(
    ("files", "reason"),
    [
        (NODE | {"Gemfile": ""}, "Gemfile"),
        ({"app.py": "", "index.html": ""}, "no requirements.txt"),
        ({"requirements.txt": ""}, "add a Procfile"),
        ({"package.json": "[]"}, "package.json"),
        ({"package.json": '{"a":' + "[" * 100_000}, "package.json"),
        (PYTHON | {".python-version": "venv311"}, "'venv311' is unclear"),
        (NODE | {".nvmrc": "lts/-1"}, "'lts/-1' is unclear"),
        *((NODE | {"Procfile": f"a-b: a\n{line}"}, "Procfile:2") for line in ("a_b: b", "-: b", "ä: b", "b: \0")),
        (NODE | {".nvmrc": "lts/iron"}, "lts/iron"),
        (NODE | {"Procfile": "web: a\nweb: b"}, "Procfile:2"),
    ],
)
def test_other_projects_are_refused(files, reason):
    with pytest.raises(BadRequest, match=reason):
        compose_dockerfile(files)


def test_files_are_written_only_on_request_and_never_replaced(tmp_path):
    (tmp_path / "index.html").touch()
    (tmp_path / ".dockerignore").write_text("mine")
    for both in (False, True):
        with pytest.raises(Failure):
            ensure_dockerfile(tmp_path, is_confirmed=both, dry_run=both)
        assert not (tmp_path / "Dockerfile").exists()
    ensure_dockerfile(tmp_path, is_confirmed=True, dry_run=False)
    assert "nginx" in (tmp_path / "Dockerfile").read_text()
    (tmp_path / "Dockerfile").write_text("mine")
    ensure_dockerfile(tmp_path, is_confirmed=True, dry_run=False)
    assert (tmp_path / "Dockerfile").read_text() == (tmp_path / ".dockerignore").read_text() == "mine"


def test_a_procfile_applies_only_to_a_dockerfile_with_the_label(tmp_path):
    request = ReleaseRequest(application=DeployOptions(name="shop", image=""))
    (tmp_path / "Procfile").write_text("\ufeffWeb: serve\r\n\r\n# note\r\nrelease:migrate\r\nmail_out: send\r\n")
    (tmp_path / "Dockerfile").write_text("FROM a")
    assert with_procfile(request, tmp_path, ()) == request
    (tmp_path / "Dockerfile").write_text(compose_dockerfile(NODE))
    changed = with_procfile(request, tmp_path, [WorkerSpec("shop-mail-out", ("old",), 3)])
    assert changed.release_command == "migrate"
    assert changed.application.env == {"PROCFILE_MAIL_OUT": "exec send"}
    assert [(each.name, each.replicas) for each in changed.application.edit.workers] == [("shop-mail-out", 3)]


def test_a_procfile_in_another_encoding_is_not_ignored(tmp_path):
    for name, text in (NODE | {"Procfile": "web: serve café"}).items():
        (tmp_path / name).write_text(text, encoding="latin-1")
    with pytest.raises(Failure, match="Procfile: line 1 is not valid UTF-8"):
        ensure_dockerfile(tmp_path, is_confirmed=True, dry_run=False)
