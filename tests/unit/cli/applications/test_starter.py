"""Tests of writing a first Dockerfile. tests/cluster/data/test_starter_projects.py builds such files."""

from __future__ import annotations

import pytest

from orchestr8.cli.applications.deploy.starter import ensure_dockerfile
from orchestr8.cli.output.failures import Failure
from orchestr8.errors import BadRequest
from tests.support.starter import compose_dockerfile

NODE = {"package.json": "{}", "server.js": ""}


@pytest.mark.parametrize(
    ("files", "reason"),
    [
        (NODE | {"Gemfile": ""}, "Gemfile"),
        ({"app.py": "", "index.html": ""}, "no requirements.txt"),
        *((NODE | {"Procfile": f"a-b: a\n{line}"}, "Procfile:2") for line in ("a_b: b", "-: b", "ä: b", "b: \0")),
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


def test_a_procfile_in_another_encoding_is_not_ignored(tmp_path):
    for name, text in (NODE | {"Procfile": "web: serve café"}).items():
        (tmp_path / name).write_text(text, encoding="latin-1")
    with pytest.raises(Failure, match="Procfile: line 1 is not valid UTF-8"):
        ensure_dockerfile(tmp_path, is_confirmed=True, dry_run=False)
