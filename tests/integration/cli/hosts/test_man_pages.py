"""Tests that every command has a man page that mandoc and man accept, and that matches its --help."""

from __future__ import annotations

import os
import re
import subprocess
from pathlib import Path

import click
import pytest

from orchestr8.cli.hosts.shell import installed_files, man_pages
from orchestr8.cli.main import VERBS, main
from orchestr8.cli.output.failures import EXIT_CODES


def place(root: Path) -> list[Path]:
    with click.Context(main):
        return installed_files.place(root)


@pytest.fixture(scope="module")
def root(tmp_path_factory: pytest.TempPathFactory) -> Path:
    place(directory := tmp_path_factory.mktemp("root"))
    return directory


def shown(*command: str | Path) -> str:
    """Return a rendered page with whitespace collapsed."""
    done = subprocess.run(command, env={"PATH": os.environ["PATH"], "LANG": "C.UTF-8"}, capture_output=True, text=True)
    assert (done.returncode, done.stderr) == (0, "")
    return " ".join(re.sub(r".\x08", "", done.stdout).split())


def test_every_page_passes_mandoc_lint(root):
    pages = sorted((root / installed_files.PAGES).iterdir())
    assert {f"orchestr8-{verb}.1" for verb in VERBS} < {page.name for page in pages}
    assert shown("mandoc", "-T", "lint", "-W", "warning", *pages) == ""
    assert [page.name for page in pages if str(Path.home()) + "/" in page.read_text()] == []


@pytest.mark.parametrize("verb", ["get", "rollout undo"])
def test_man_shows_the_options_and_examples_of_help(root, cli, verb):
    page = shown(
        "man", "--warnings", "-M", (root / installed_files.PAGES).parent, "orchestr8-" + verb.replace(" ", "-")
    )
    helped, _, examples = cli.ok(f"{verb} --help").partition("Example")
    options = re.findall(r"^  (-\S.*?)(?:  |$)", helped, re.MULTILINE)
    assert len(options) > 5
    assert [line for line in (*options, *examples.splitlines()[1:]) if " ".join(line.split()) not in page] == []


def test_main_page_lists_every_command_and_exit_code(root):
    page = shown("man", "--warnings", "-M", (root / installed_files.PAGES).parent, "orchestr8")
    assert [verb for verb in VERBS if f"orchestr8-{verb}(1)" not in page] == []
    assert [code for code, text in EXIT_CODES.items() if f"{code} {text.replace('`', '')}" not in page] == []


def test_roff_syntax_in_help_text_is_escaped(tmp_path):
    odd = ".so /etc/passwd 'a' \"b\" \\fB ~ ^ - é"
    (tmp_path / "page").write_text(man_pages.pages(click.Command("x", help=odd, epilog=f"\b\n{odd}"))["orchestr8.1"])
    assert shown("mandoc", "-T", "utf8", tmp_path / "page").count(odd) == 3


def test_install_replaces_our_pages_and_keeps_third_party_pages(tmp_path):
    (pages := tmp_path / installed_files.PAGES).mkdir(parents=True)
    (pages / "orchestr8-gone.1").write_text(man_pages.FIRST_LINE)
    (pages / "orchestr8-plugin.1").write_text(".TH somebody else's")
    placed = place(tmp_path)
    assert sorted(installed_files.remove(tmp_path)) == sorted(placed)
    assert [path.name for path in tmp_path.rglob("*") if path.is_file()] == ["orchestr8-plugin.1"]
