"""Tests that projects are parsed as by the real Docker Compose, and that mistakes get clear errors."""

from __future__ import annotations

import codecs
import re
import shutil
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from orchestr8.client.manifests import ManifestError
from orchestr8.compose import keys, shapes
from orchestr8.compose.files import Options
from orchestr8.compose.project import load
from tests import ROOT
from tests.support.compose import docker
from tests.support.compose.samples import ENVIRON, EVERYTHING, SAMPLES, one_service, write

PLAIN = Options(environ=ENVIRON)


def assert_read_alike(options: Options, *chosen: str) -> dict[str, Any]:
    ours = docker.ours(load(options, chosen))
    assert ours == docker.theirs(docker.config(options, chosen))
    return ours


@pytest.mark.program(
    "Docker Compose", "ran its main job", "parses Compose files; `orchestr8 compose` must get the same result"
)
@pytest.mark.parametrize("name", SAMPLES)
def test_the_samples_are_read_as_docker_reads_them(name: str) -> None:
    assert_read_alike(SAMPLES[name])


TWO = "services:\n  a: {image: 'a:${V:-0}', depends_on: [b]}\n  b: {image: b}\n  c: {image: c, profiles: [p]}\n"
OTHER = "name: Other.Name\nservices:\n  a: {image: other, command: null, volumes: [./x:/x, ~/y:/y]}\n"
FILES = {"docker-compose.yml": TWO, "docker-compose.override.yml": "services: {b: {tty: true}}", "sub/o.yml": OTHER}


@pytest.mark.parametrize(
    ("env_file", "options", "chosen"),
    [
        ("V=1", {}, ()),
        ("V=1", {"environ": {**ENVIRON, "V": "2"}}, ()),
        ("V=1", {"env_files": ["sub/other.env"]}, ()),
        ("V=1", {"files": ["docker-compose.yml", "sub/o.yml"]}, ()),
        ("V=1", {"files": ["sub/o.yml", "docker-compose.yml"], "name": "given"}, ()),
        ("V=1", {"files": ["sub/o.yml"], "directory": "."}, ()),
        ("COMPOSE_FILE=docker-compose.yml:sub/o.yml\nCOMPOSE_PROJECT_NAME=named\nCOMPOSE_PROFILES=q,p", {}, ()),
        ("", {"profiles": ["*"]}, ()),
        ("", {}, ("a",)),
        ("", {}, ("c",)),
    ],
)
def test_files_variables_and_services_are_chosen_as_by_docker(directory, env_file, options, chosen) -> None:
    write({**FILES, ".env": env_file, "sub/other.env": "V=3"})
    assert_read_alike(replace(PLAIN, **options), *chosen)


def test_file_is_found_from_a_subdirectory(directory, monkeypatch) -> None:
    write({**FILES, ".env": "V=1"})
    monkeypatch.chdir("sub")
    assert assert_read_alike(PLAIN)["name"] == "shop"


def test_commands_are_split_as_by_docker(directory) -> None:
    lines = [r'a "b \" \c" "" x"y"z', "a && b", "a 2>&1 | b", "a #b", "a#b", "a $$(b c) `d e`", r"a 'b\c' d\ e", " "]
    lines += [r'printf "a\nb\tc" d\ne', "a \\\n b"]
    services = "".join(
        f"  s{n}:\n    image: a\n    command: |-2\n      {line.replace(chr(10), chr(10) + ' ' * 6)}\n"
        for n, line in enumerate(lines)
    )
    write({"compose.yaml": f"services:\n{services}"})
    assert_read_alike(PLAIN)


@pytest.mark.parametrize(
    ("text", "message"),
    [
        (one_service("enviroment: {}"), "services.web.enviroment: unknown Compose key: did you mean environment"),
        ("web: {image: a}", "web: .* belongs under `services:`"),
        ("apiVersion: v1\nkind: Pod", "`orchestr8 apply -f FILE`"),
        ("- a", "not a Compose file"),
        ("services:\n  web:\n    image: a\n    image: b", "compose.yaml:4: duplicate key 'image'"),
        ("services:\n\tweb: {}", "compose.yaml:2: a tab"),
        (one_service("ports: ['80:eighty']"), "services.web.ports: 'eighty' is not a port"),
        (one_service("ports: ['1-3:4-5']"), "the same length"),
        (one_service("ports: [{published: 80}]"), r"ports\[0\].target: this key is required"),
        (one_service("mem_limit: much"), "mem_limit: 'much' is not a size"),
        (one_service("healthcheck: {test: [curl, x]}"), "healthcheck.test: expected"),
        (one_service("healthcheck: {interval: soon}"), "healthcheck.interval: 'soon' is not a duration"),
        (one_service("environment: [{A: b}]"), "environment: expected a string, not a map"),
        (one_service("command: 'a \"b'"), "command: a quotation mark is not closed"),
        (one_service("command: '${A:?say who}'"), "command: the variable A must be set.*: say who"),
        (one_service("command: '${A'"), "unclosed"),
        (one_service("command: '${A/x/y}'"), "is not a valid variable"),
        (one_service("volumes: ['${UNSET}:/data']"), "check for an empty variable"),
        (one_service("volumes: ['data:/data']"), "volumes: 'data' is not in the top-level volumes"),
        (one_service("networks: [back]"), "'back' is not in the top-level networks"),
        (one_service("secrets: [key]"), "'key' is not in the top-level secrets"),
        (one_service("secrets: ['${UNSET}']"), "'' is not in the top-level secrets"),
        (one_service("depends_on: [db]"), "depends_on: unknown service 'db'"),
        (one_service("depends_on: [db]", "  db: {image: a, profiles: [p]}"), "db needs --profile p"),
        (one_service("depends_on: [db]", "  db: {image: a, depends_on: [web]}"), "dependency cycle"),
        (one_service("extends: web"), "extends itself"),
        (one_service("extends: db"), "has no service 'db'"),
        (one_service("env_file: no.env"), "no.env: No such file"),
        (one_service("env_file: bad.env"), "bad.env: line 2: a quotation mark is not closed$"),
        ("include: [compose.yaml]", "includes itself"),
    ],
)
def test_files_that_docker_rejects_are_rejected_with_the_key(directory, text: str, message: str) -> None:
    write({"compose.yaml": text, "bad.env": "A=1\nPASSWORD='s3cret\n"})
    with pytest.raises(ManifestError, match=message):
        load(PLAIN)
    with pytest.raises(docker.Refused):
        docker.config(PLAIN)


def test_exponential_expansion_is_rejected(directory) -> None:
    aliases = "x-0: &a0 [a, a]\n" + "".join(f"x-{n + 1}: &a{n + 1} [*a{n}, *a{n}]\n" for n in range(40))
    write({"compose.yaml": aliases, "big.env": "A=a\n" + "A=$A$A\n" * 60})
    with pytest.raises(ManifestError, match="aliases"):
        load(PLAIN)
    with pytest.raises(ManifestError, match=r"big\.env: line \d+: the variables expand to more than 8 MiB"):
        load(replace(PLAIN, env_files=["big.env"]))


@pytest.mark.parametrize(("mark", "encoding"), [(codecs.BOM_UTF8, "utf-8"), (codecs.BOM_UTF16_LE, "utf-16-le")])
def test_files_saved_on_windows_parse_identically(directory, mark: bytes, encoding: str) -> None:
    shutil.copytree(EVERYTHING, directory, dirs_exist_ok=True)
    before = load(PLAIN)
    for file in (*directory.rglob("*.yaml"), *directory.rglob("*.env")):
        file.write_bytes(mark + file.read_text().replace("\n", "\r\n").encode(encoding))
    assert load(PLAIN) == before


def _paths_of_schema(node: dict[str, Any], root: dict[str, Any], path: str) -> Iterator[str]:
    if "$ref" in node:
        _, section, name = node["$ref"].split("/")
        node = root[section][name]
    for name, inner in node.get("properties", {}).items():
        yield f"{path}.{name}"
        yield from _paths_of_schema(inner, root, f"{path}.{name}")
    named = [inner for pattern, inner in node.get("patternProperties", {}).items() if pattern != "^x-"]
    for inner in (*named, *node.get("oneOf", ()), *node.get("anyOf", ()), node.get("items", {})):
        yield from _paths_of_schema(inner, root, path) if inner else ()


def _shapes(shape: Any, path: str) -> Iterator[tuple[str, Any]]:
    while isinstance(shape, shapes.Short | shapes.Required | shapes.ListOf | shapes.MapOf):
        shape = shape.shape if isinstance(shape, shapes.Short | shapes.Required) else shape.item
    yield path, shape
    for name, inner in shape.items() if isinstance(shape, dict) else ():
        yield from _shapes(inner, f"{path}.{name}")


OURS = dict(_shapes(shapes.without(keys.FILE, ("x-orchestr8",)), ""))
NOT_DONE = [path for path, shape in OURS.items() if isinstance(shape, shapes.UnsupportedKey)]


def test_every_key_of_dockers_schema_is_supported_or_reported() -> None:
    schema = docker.schema()
    theirs = set(_paths_of_schema(schema, schema, ""))
    assert len(theirs) > 250
    named_as_a_whole = tuple(f"{path}." for path in (*NOT_DONE, ".services.build"))
    lacking = {path for path in theirs - set(OURS) if not path.startswith(named_as_a_whole)}
    assert lacking == {f".{section}.external.name" for section in ("networks", "volumes", "secrets", "configs")}
    assert set(OURS) - theirs == {"", ".services.volumes.x-backup"}


def test_legacy_external_name_syntax_is_supported(directory) -> None:
    write({"compose.yaml": one_service("volumes: ['data:/data']", "volumes: {data: {external: {name: old}}}")})
    assert assert_read_alike(PLAIN)["volumes"] == {"data": {"name": "old", "external": True}}


def test_every_service_key_and_unsupported_key_is_documented() -> None:
    page = Path(ROOT / "docs" / "reference" / "compose.md").read_text()
    names = {*keys.SERVICE, *(path.rpartition(".")[2] for path in NOT_DONE)}
    assert sorted(name for name in names if not re.search(rf"`{name}[`:.]", page)) == []
