"""Load a Compose project from a real git repository, without reaching the master's files or a node."""

from __future__ import annotations

import dataclasses
import re

import pytest

from orchestr8.api.application import ComposeOptions
from orchestr8.applications.git_release import GitBuild
from orchestr8.compose.bundle import unpack
from orchestr8.compose.convert import convert
from orchestr8.compose.project import FROM_ENV_FILES
from orchestr8.master.sources import git
from orchestr8.master.sources.record import SourceFailure
from orchestr8.master.sources.render.compose_project import load_project
from orchestr8.master.sources.render.project_messages import ProjectInputs
from orchestr8.master.sources.render.tree import Tree
from orchestr8.master.sources.rendering import load_commit_project, pack_commit
from orchestr8.master.sources.spec import SourceSpec

PROJECT = b"""
name: other
include: [../shared/cache.yaml]
services:
  web:
    build: {context: .., dockerfile: app/link/Dockerfile, args: [COLOUR], secrets: [token]}
    environment: {SEEN: "${COLOUR:?} $SIZE [$HOME$PATH]"}
    volumes: ["./link/conf:/conf:ro"]
    ports: ["80:8000"]
secrets: {token: {file: ~/.token}}
x-orchestr8: {hosts: shop.test}
"""


def load(repository, service="", top="", **inputs):
    commit = repository.commit({"compose.yaml": f"services: {{web: {{image: a, {service}}}}}\n{top}".encode()})
    tree = Tree("git", repository.git("rev-parse", "--absolute-git-dir"), commit)
    return load_project(tree, ProjectInputs(name="shop", **inputs))


async def test_child_process_loads_the_project_from_the_commit_and_the_given_variables(repository):
    files = {"app/compose.yaml": PROJECT, "app/.env": b"COLOUR=\nSIZE=big", "shared/conf/a/b": b"text"}
    files["shared/cache.yaml"] = b"services: {cache: {image: valkey}}"
    repository.commit(files | {"shared/Dockerfile": b"FROM scratch\nARG SOURCE_COMMIT\nCOPY app /"})
    (repository.directory / "app/link").symlink_to("../shared")
    inputs = ProjectInputs(name="shop", path="app", variables={"COLOUR": "red"}, build_secrets={"token": b"t"})
    spec = SourceSpec(url=repository.url)
    async with git.fetched_commit(spec, {}, None, repository.commit({})) as (directory, commit, _):
        assert await pack_commit(directory, commit, "app", GitBuild(), "amd64") is None
        loaded = await load_commit_project(directory, commit, inputs)
        build = loaded.builds["web"]
        packed = await pack_commit(directory, commit, build.path, build.options, "amd64")
        with pytest.raises(SourceFailure, match=r": app/compose\.yaml: .*COLOUR must be set"):
            await load_commit_project(directory, commit, ProjectInputs(name="shop", path="app"))
    assert (build.options.args, build.secrets) == ({"COLOUR": "red"}, {"token": b"t"})
    assert packed.commit_args == {"SOURCE_COMMIT": commit}
    project, sources = unpack(loaded.bundle)
    assert (project.name, list(project.services), loaded.hosts) == ("shop", ["cache", "web"], ("shop.test",))
    assert project.services["web"]["environment"] == {"SEEN": "red big []"}
    (mounted,) = (each for each in convert(project, sources).objects if each["metadata"]["name"] == "web-conf")
    assert (mounted["kind"], list(mounted["data"].values())) == ("Secret", ["dGV4dA=="])  # text


@pytest.mark.parametrize("way", ["{home}", "../home", "~", "./absolute", "./relative"])
def test_no_key_reads_outside_the_commit(repository, monkeypatch, way):
    (home := repository.directory.parent / "home").mkdir()
    (home / "file").write_text("")
    monkeypatch.setenv("HOME", str(home))
    monkeypatch.chdir(repository.directory)
    (repository.directory / "absolute").symlink_to(home)
    (repository.directory / "relative").symlink_to("../home")
    repository.commit({"Dockerfile": b"FROM scratch"})
    path = f"{way.format(home=home)}/file"
    for service, top in (
        ("", f"include: [{path}]"),
        (f"extends: {{file: {path}, service: a}}", ""),
        (f"env_file: [{{path: {path}, required: false}}]", ""),
        (f"label_file: {path}", ""),
        ("secrets: [a]", f"secrets: {{a: {{file: {path}}}}}"),
        ("configs: [a]", f"configs: {{a: {{file: {path}}}}}"),
        ("build: {secrets: [a]}", f"secrets: {{a: {{file: {path}}}}}"),
        (f"volumes: ['{path}:/a']", ""),
        (f"build: {path}", ""),
    ):
        assert re.search("(out of|outside) the repository", load(repository, service, top).error), (service, top)
    assert re.search("out of the repository|no file ~", load(repository, f"build: {{dockerfile: {path}}}").error)
    assert "out of the repository" in load(repository, options=ComposeOptions(files=(path,))).error
    assert "out of the repository" in load(repository, variables={"COMPOSE_FILE": path}).error
    assert "out of the repository" in load(repository, "volumes: ['.:/a']").error


@pytest.mark.parametrize(
    ("env_file", "given", "expected", "unread"),
    [
        (".env", {"TOKEN": "a$b"}, {"TOKEN": "a$b"}, []),
        ("[{path: .env, required: false}]", {"TOKEN": "a"}, {"TOKEN": "a"}, []),
        ("[defaults.env, prod.env, {path: .env, required: false}]", {"A": "2"}, {"A": "2", "B": "1"}, [".env"]),
        ("[{path: .env, required: false}, {path: x.env, required: false}]", {"A": "2"}, {"A": "2"}, ["x.env"]),
        ("[{path: .env, required: false}]", {}, {}, [".env"]),
        ("defaults.env", {"TOKEN": "a"}, {"A": "1", "B": "1"}, []),
    ],
)
def test_given_variables_replace_an_env_file_that_the_commit_lacks(repository, env_file, given, expected, unread):
    repository.commit({"defaults.env": b"A=1\nB=1"})
    loaded = load(repository, f"env_file: {env_file}", variables=given)
    assert unpack(loaded.bundle)[0].services["web"][FROM_ENV_FILES] == expected
    assert re.findall(r"optional env file (\S+),", " ".join(loaded.warnings)) == unread


def test_a_required_env_file_needs_one_replacement(repository):
    assert load(repository, "env_file: .env").error.endswith("pass its variables with --env-file")
    assert "a.env, b.env: the commit lacks" in load(repository, "env_file: [a.env, b.env]", variables={"A": "1"}).error


def test_advice_names_no_option_that_deploy_lacks(repository):
    repository.commit({"site/index.html": b"hello"})
    project, sources = unpack(load(repository, "volumes: ['./site:/srv']").bundle)
    warnings = " ".join(convert(project, dataclasses.replace(sources, is_deploy=True)).warnings)
    assert "/srv is a read-only copy" in warnings and "--bind-node" not in warnings


def test_access_to_a_node_is_refused(repository):
    for service in (
        *("privileged: true", "network_mode: host", "pid: host", "ipc: host", "cap_add: [SYS_ADMIN]"),
        *("devices: [/dev/fuse]", "volumes: ['/etc/localtime:/a']", "security_opt: ['seccomp:unconfined']"),
        *("sysctls: {kernel.msgmax: 1}", "ports: ['443:443']", "ports: [{target: 1, published: 8080, mode: host}]"),
        "labels: {container.apparmor.security.beta.kubernetes.io/web: unconfined}",
        "deploy: {labels: {compose.orchestr8.io/bind-node: a}}",
    ):
        assert re.match(r"compose.yaml: services.web\S* a pushed file cannot", load(repository, service).error), service
    for options in ("o: bind, device: .", "type: tmpfs, o: bind, device: /a", "type: nfs, device: 'nas.test:/a'"):
        loaded = load(repository, "volumes: ['a:/a']", f"volumes: {{a: {{driver_opts: {{{options}}}}}}}")
        assert "a pushed file cannot" in loaded.error, options
    assert not load(repository, "ports: ['8080:80'], volumes: [/data], labels: {app.kubernetes.io/name: a}").error


def test_writable_path_without_files_becomes_a_claim(repository):
    repository.commit({"uploads/.gitkeep": b""})
    project, sources = unpack(load(repository, "volumes: ['./data:/a', './uploads:/b']").bundle)
    claims = convert(project, dataclasses.replace(sources, is_deploy=True)).claims
    assert [each["metadata"]["name"] for each in claims] == ["shop-data-dir", "shop-uploads-dir"]


def test_unusable_files_are_named(repository):
    (repository.directory / "loop").symlink_to("loop")
    pointer = b"version https://git-lfs.github.com/spec/v1"
    repository.commit({"large": bytes(1 << 20), "video": pointer, "Dockerfile": b""})
    for name, problem in (("loop", "symlinks"), ("large", "limit"), ("video", "LFS"), ("data", "named volume")):
        assert re.match(f"{name}: .*{problem}", load(repository, f"volumes: ['./{name}:/a:ro']").error)
    assert "--build-secret id=a" in load(repository, "build: {secrets: [a]}", "secrets: {a: {environment: PATH}}").error
    assert "does not build the Dockerfile" in load(repository, is_new=True).error
