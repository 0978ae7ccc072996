"""Packing a commit of a real repository as a build context, in the limited child process."""

from __future__ import annotations

import tarfile

import pytest

from orchestr8 import limits
from orchestr8.applications.git_release import GitBuild
from orchestr8.applications.procfile import PROCFILE_LABEL, RELEASE_LABEL
from orchestr8.master.sources import git
from orchestr8.master.sources.record import SourceFailure
from orchestr8.master.sources.render.build_context import ARCHIVE, FILE_BYTES
from orchestr8.master.sources.rendering import pack_commit
from orchestr8.master.sources.spec import SourceSpec

DOCKERFILE = b"FROM scratch\nCOPY . /\nEXPOSE 80\n"


async def pack(repository, path="", **build):
    spec = SourceSpec(url=repository.url)
    async with git.fetched_commit(spec, {}, None, await git.newest_object_id(spec, {}, None)) as (directory, commit, _):
        packed = await pack_commit(directory, commit, path, GitBuild(**build), "amd64")
        with tarfile.open(directory / ARCHIVE) as tar:
            return packed, {each.name: each for each in tar}


async def test_subdirectory_is_packed_without_ignored_files_and_with_links_as_links(repository, tmp_path):
    (tmp_path / "private").write_text("of the master")
    files = {"Dockerfile.shared": DOCKERFILE, "web/.dockerignore": b"docs\n!docs/api\n", "web/compose.yaml": b""}
    repository.commit(files | {"web/docs/notes": b"", "web/docs/api/index": b"abc", "web/run": b""})
    (repository.directory / "web/run").chmod(0o755)
    (repository.directory / "web/link").symlink_to(tmp_path / "private")
    (repository.directory / "web/Dockerfile").symlink_to("../Dockerfile.shared")
    repository.commit({})
    packed, entries = await pack(repository, "web", dockerfile="Dockerfile")
    names = ".dockerignore Dockerfile compose.yaml docs docs/api docs/api/index link run"
    assert " ".join(entries) == names and packed.details.ports == (80,)
    assert (entries["run"].mode, entries["docs/api/index"].size) == (0o755, 3)
    assert (entries["link"].issym(), entries["link"].size) == (True, 0)
    repository.commit({"web/docs/notes": b"ignored", "elsewhere": b""})
    assert (await pack(repository, "web", dockerfile="Dockerfile"))[0].files_digest == packed.files_digest


@pytest.mark.parametrize(
    ("line", "args", "is_passed"),
    [
        ("ARG A SOURCE_COMMIT=unknown", None, True),
        ("ARG SOURCE_COMMIT", {"SOURCE_COMMIT": "mine"}, False),
        ("", None, False),
    ],
)
async def test_only_a_dockerfile_that_declares_it_gets_the_commit(repository, line, args, is_passed):
    commit = repository.commit({"Dockerfile": DOCKERFILE + line.encode()})
    assert (await pack(repository, args=args))[0].commit_args == ({"SOURCE_COMMIT": commit} if is_passed else {})


@pytest.mark.parametrize(("label", "expected"), [(PROCFILE_LABEL, "release: migrate"), ("", "")])
async def test_procfile_is_read_only_for_a_dockerfile_with_the_label(repository, label, expected):
    repository.commit({"web/Dockerfile": DOCKERFILE + label.encode(), "web/Procfile": b"release: migrate"})
    assert (await pack(repository, "web"))[0].procfile == expected


async def test_default_release_command_needs_no_procfile(repository):
    repository.commit({"Dockerfile": DOCKERFILE + f'{PROCFILE_LABEL}\n{RELEASE_LABEL}="migrate"'.encode()})
    assert (await pack(repository))[0].procfile.strip() == "default-release: migrate"


async def test_branches_match_any_of_the_patterns(repository):
    commit = repository.commit({"Dockerfile": DOCKERFILE})
    for name in ("feature/a", "fix/b", "other"):
        repository.git("branch", name)
    found = await git.matching_branches(SourceSpec(url=repository.url), {}, None, ("feature/*", "fix/*"))
    assert found == {"feature/a": commit, "fix/b": commit}


@pytest.mark.parametrize("name", ["Dockerfile", ".dockerignore"])
async def test_link_to_a_file_of_the_host_is_not_read(repository, tmp_path, name):
    (tmp_path / "private").write_bytes(DOCKERFILE)
    repository.commit({"Dockerfile": DOCKERFILE, name: None})
    (repository.directory / name).symlink_to(tmp_path / "private")
    repository.commit({})
    with pytest.raises(SourceFailure, match=f"{name} is neither a file nor a symlink to a file in the repository"):
        await pack(repository)


@pytest.mark.parametrize(
    ("files", "path", "message"),
    [
        ({"Dockerfile": None}, "", "Dockerfile does not exist"),
        ({}, "web", "web is not a directory"),
        ({"video": b"version https://git-lfs.github.com/spec/v1\n"}, "", "video is stored in Git LFS"),
        ({"Dockerfile": b"FROM scratch\nCOPY missing /\n"}, "", "missing"),
    ],
)
async def test_commit_that_cannot_be_built_is_refused(repository, files, path, message):
    repository.commit({"Dockerfile": DOCKERFILE} | files)
    with pytest.raises(SourceFailure, match=f"cannot build commit .*{message}"):
        await pack(repository, path)


@pytest.mark.parametrize(
    ("name", "text"),
    [(".dockerignore", b"**/*a*a*b\n" * 12_000), ("Dockerfile", b"FROM scratch\n" + b"COPY *a*b /\n" * 10_000)],
    ids=["ignore file", "Dockerfile"],
)
async def test_expensive_file_is_named_with_the_limit(repository, monkeypatch, name, text):
    monkeypatch.setattr(limits, "BUILD_FILES_CPU_SECONDS", 0.5)
    repository.commit({f"{'a' * 40}{number}": b"" for number in range(1_000)} | {"Dockerfile": DOCKERFILE, name: text})
    with pytest.raises(SourceFailure, match=f"interpreting {name} exceeded the limit of 0.5 s of CPU time"):
        await pack(repository)


async def test_submodule_is_refused_unless_it_is_ignored(repository):
    def commit_submodule(files):
        commit = repository.commit(files)
        repository.git("update-index", "--add", "--cacheinfo", f"160000,{commit},theme")
        repository.git("commit", "-m", "Add a theme")

    commit_submodule({"Dockerfile": DOCKERFILE})
    with pytest.raises(SourceFailure, match="theme is a submodule"):
        await pack(repository)
    commit_submodule({".dockerignore": b"theme"})
    assert "theme" not in (await pack(repository))[1]


async def test_small_download_that_expands_is_refused_before_it_is_read(repository):
    repository.commit({"Dockerfile": DOCKERFILE, "zeros": bytes(FILE_BYTES // 64)})
    blob = repository.git("rev-parse", "HEAD:zeros")
    copies = (word for number in range(600) for word in ("--cacheinfo", f"100644,{blob},copy-{number}"))
    repository.git("update-index", "--add", *copies)
    repository.git("commit", "-m", "Copy")
    with pytest.raises(SourceFailure, match="exceed the limit of 200000 files and 512 MiB"):
        await pack(repository)
