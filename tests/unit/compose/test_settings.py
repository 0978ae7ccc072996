"""The top-level x-orchestr8 key."""

from pathlib import Path

import pytest

from orchestr8.applications.databases.objects import DatabaseRequest
from orchestr8.applications.project_request import ProjectDatabase, ProjectSettings
from orchestr8.compose.files import Options
from orchestr8.compose.pasted import load_pasted
from orchestr8.compose.project import load
from orchestr8.manifests.manifest_text import ManifestError

SERVICES = "services: {web: {image: nginx}, db: {image: postgres, profiles: [dev]}}\n"


def test_settings_are_interpolated_and_merged_across_files(directory) -> None:
    first = "{hosts: ['${HOST}'], redirects: old.test, port: 80, service: web, databases: {db: postgres}}"
    second = """{hosts: b.test, redirects: !override [www.a.test], port: '${PORT:-81}', release_command: echo $$A,
      databases: {db: {version: 16, variable: URL, services: [web]}}}"""
    Path("compose.yaml").write_text(f"{SERVICES}x-orchestr8: {first}")
    Path("compose.override.yaml").write_text(f"x-orchestr8: {second}")
    database = DatabaseRequest(engine="postgres", name="db", version="16")
    assert load(Options(environ={"HOST": "A.test."})).settings == ProjectSettings(
        hosts=("a.test", "b.test"),
        redirects=("www.a.test",),
        service="web",
        port=81,
        release_command="echo $A",
        databases=(ProjectDatabase(request=database, variable="URL", services=("web",)),),
    )


@pytest.mark.parametrize(
    ("written", "problem"),
    [
        ("[a]", ": expected a map"),
        ("{host: a.test}", ".host: .*did you mean hosts"),
        ("{hosts: ['https://a.test']}", r".hosts\[0\]: .*without a scheme"),
        ("{hosts: ['${UNSET}']}", r".hosts\[0\]: '' must be"),
        ("{hosts: a.test, redirects: A.test}", ".redirects: a.test is also in hosts"),
        ("{service: api}", ".service: unknown service 'api'"),
        ("{port: 70000}", ".port: 70000 must"),
        ("{release_command: [a, b]}", ".release_command: expected a string"),
        ("{databases: {db: oracle}}", ".databases.db.engine: .*postgres"),
        ("{databases: {db: }}", ".databases.db.engine: "),
        ("{databases: {My_DB: postgres}}", ".databases.My_DB: "),
        ("{databases: {web: postgres}}", ".databases.web: a service has the same name"),
        ("{databases: {db: {engine: postgres, storage_class: A B}}}", ".databases.db.storage_class: "),
        ("{databases: {db: {engine: postgres, variable: A=B}}}", ".databases.db.variable: "),
        ("{databases: {db: {engine: postgres, services: api}}}", ".databases.db.services: unknown service"),
    ],
)
def test_invalid_setting_is_refused_with_its_key(written: str, problem: str) -> None:
    with pytest.raises(ManifestError, match=f"x-orchestr8{problem}"):
        load_pasted("shop", f"{SERVICES}x-orchestr8: {written}", "")
