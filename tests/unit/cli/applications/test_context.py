"""Tests of selecting, hashing and packing a build context."""

from __future__ import annotations

import io
import os
import tarfile
from pathlib import Path

import pytest

from orchestr8 import limits
from orchestr8.api.images.dockerfile.ignore_rules import IgnoreRules
from orchestr8.cli.applications.builds.context import BuildContext
from orchestr8.cli.output.failures import Failure
from orchestr8.errors import BadRequest
from orchestr8.util.trees import temporary_directory
from tests.support.volumes.deep_trees import nest_directories


def context_of(directory: Path, files: dict[str, str]) -> BuildContext:
    for name, text in {"Dockerfile": "FROM scratch", **files}.items():
        (directory / name).parent.mkdir(parents=True, exist_ok=True)
        (directory / name).write_text(text)
    return BuildContext(directory, None)


@pytest.mark.parametrize(
    ("patterns", "excluded", "included"),
    [
        ("*.md", "a.md .md/x", "docs/a.md amd"),
        (" /build/ \n./tmp/../out", "build build/x out", "src/build builder tmp"),
        ("**/*.go", "a.go x/y/a.go", "a.goo"),
        ("**.log", "a.log x/a.log", "log"),
        ("a/**\nb/**/c", "a/x/y b/c b/x/y/c", "a b/xc"),
        ("*/t?\n[a-c]1\n[^a]2\n\\*3", "x/ta b1 b2 *3", "ta x/y/ta d1 a2 x3"),
        ("*.md\n!READ*\nREAD-secret.md", "a.md READ-secret.md", "README.md"),
        ("#a\n\n.\n(b)+", "(b)+", "#a b"),
    ],
)
def test_patterns_follow_dockers_rules(patterns: str, excluded: str, included: str) -> None:
    assert list(filter(IgnoreRules(patterns).excludes, f"{excluded} {included}".split())) == excluded.split()


@pytest.mark.parametrize(("piece", "path"), [("*a", "a" * 200), ("**/a/", "a/" * 200), ("*[a-z]?", "a" * 200)])
def test_a_pattern_with_many_wildcards_does_not_backtrack(piece: str, path: str) -> None:
    """A regular expression would need years to reject the first path."""
    rules = IgnoreRules(f"{piece * 40}B")
    assert not rules.excludes(f"{path}C") and rules.excludes(f"{path}B")


@pytest.mark.filterwarnings("error")
@pytest.mark.parametrize(
    ("pattern", "path"), [("[[]id].js", "[id].js"), ("[a&&b]", "&"), ("[+--]", ","), ("a\f*", "a\fb")]
)
def test_characters_that_are_special_only_to_python_are_literal(pattern: str, path: str) -> None:
    assert list(filter(IgnoreRules(pattern).excludes, [path, "x"])) == [path]


def test_an_invalid_pattern_names_its_line() -> None:
    with pytest.raises(BadRequest, match="ignore line 2"):
        IgnoreRules("a\n[b", "ignore")


def test_an_exception_restores_a_file_and_its_parents(tmp_path: Path) -> None:
    files = {".containerignore": "\ufeff*\r\n!a/*/keep\r\n", ".dockerignore": "", "a/b/keep": "", "a/c/other": ""}
    assert [each.name for each in context_of(tmp_path, files).entries] == ["a", "a/b", "a/b/keep"]


def test_deep_directory_is_rejected_unless_it_is_ignored(tmp_path: Path) -> None:
    with temporary_directory(parent=tmp_path) as directory:
        nest_directories(directory)
        with pytest.raises(Failure, match="over 200 levels of directories"):
            context_of(directory, {})
        assert "d" not in [each.name for each in context_of(directory, {".dockerignore": "d"}).entries]


def test_only_files_that_docker_would_send_are_reported_as_left_out(tmp_path: Path) -> None:
    files = dict.fromkeys((".env", ".env.example", ".git/HEAD", "api/.env.local", ".dockerignore"), ".env")
    assert context_of(tmp_path, files).describe_left_out().startswith("Leaving out .git, api/.env.local, which")


def test_digest_covers_content_and_modes_but_not_times_or_ignored_files(tmp_path: Path) -> None:
    first = context_of(tmp_path, {"a": "1", ".dockerignore": "log"}).digest()
    os.utime(tmp_path / "a", (1, 1))
    os.mkfifo(tmp_path / "pipe")
    assert context_of(tmp_path, {"log": "x"}).digest() == first
    second = context_of(tmp_path, {"a": "2"}).digest()
    (tmp_path / "a").chmod(0o755)
    assert len({first, second, context_of(tmp_path, {}).digest()}) == 3


def test_files_may_vanish_or_change_after_hashing(tmp_path: Path) -> None:
    source = tmp_path / "source"
    context = context_of(source, {"gone": "1", "grows": "1", "shrinks": "22"})
    before = context.digest()
    (source / "gone").unlink()
    after = context_of(source, {"grows": "333", "shrinks": ""}).digest()
    context.pack(packed := io.BytesIO(), "web")
    with tarfile.open(fileobj=io.BytesIO(packed.getvalue())) as tar:
        files = {each.name: tar.extractfile(each).read() for each in tar}
    assert files == {"Dockerfile": b"FROM scratch", "grows": b"333", "shrinks": b""}
    assert context.digest() == after != before
    context.copy_to(tmp_path / "copy")
    assert BuildContext(tmp_path / "copy", None).digest() == after


def test_files_and_directories_may_vanish_while_they_are_listed(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def iterdir(directory: Path) -> list[Path]:
        if directory.name == "cache":
            directory.rmdir()
        return [*list_directory(directory), directory / "gone"]

    list_directory = Path.iterdir
    (tmp_path / "cache").mkdir()
    monkeypatch.setattr(Path, "iterdir", iterdir)
    assert [each.name for each in context_of(tmp_path, {}).entries] == ["Dockerfile", "cache"]


@pytest.mark.parametrize(
    ("patterns", "admitted"),
    [
        ("", ""),
        ("*\n!Dockerfile\n!app\n!.env.example\n!*.env", ".env"),
        ("!**", ""),
        ("!.env.production\n!.git", ".env.production .git/HEAD"),
        ("!**/.env*\n.env", ".env.production app/.env"),
        (".git\n!.git/HEAD", ".git/HEAD"),
        ("!.git/HEAD", ".git/HEAD"),
    ],
)
def test_secrets_are_sent_only_if_an_exception_names_them(tmp_path: Path, patterns: str, admitted: str) -> None:
    names = ".env .env.production .env.example .git/HEAD app/.env app/main.py app/token prod.env"
    context_of(tmp_path, dict.fromkeys(names.split(), "") | {".dockerignore": f"{patterns}\n.dockerignore"})
    (tmp_path / "link").symlink_to("app")
    context = BuildContext(tmp_path, None, [tmp_path / "prod.env", tmp_path / "link/token", tmp_path / "../other"])
    sent = {each.name for each in context.entries if each.isreg()}
    assert sent == {"Dockerfile", ".env.example", "app/main.py", *admitted.split()}


def test_an_oversized_context_names_its_largest_entry(tmp_path: Path) -> None:
    context_of(tmp_path, {"videos/a": ""})
    os.truncate(tmp_path / "videos/a", limits.BUILD_CONTEXT_BYTES)
    with pytest.raises(Failure, match="1024 MiB") as raised:
        BuildContext(tmp_path, None)
    assert raised.value.hint.endswith("videos")


def test_two_builds_of_one_directory_do_not_share_an_archive(tmp_path: Path) -> None:
    context = context_of(tmp_path / "source", {})
    context.pack(web := io.BytesIO(), "web")
    context.pack(worker := io.BytesIO(), "worker")
    assert web.getvalue() != worker.getvalue()
