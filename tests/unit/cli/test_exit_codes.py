"""Tests that the exit codes of all errors and commands match the reference."""

from __future__ import annotations

import re

import pytest

from orchestr8 import errors
from orchestr8.api import kinds
from orchestr8.cli.access.audit import audit
from orchestr8.cli.exports.export import export
from orchestr8.cli.objects.inspect.get import get
from orchestr8.cli.output.failures import EXIT_CODES, failure
from orchestr8.master.apiserver.admission.preconditions import NamespaceTerminating
from orchestr8.master.apiserver.routes import ResourceTarget
from orchestr8.release.manifest import BadRelease
from tests import ROOT


def test_reference_lists_the_exit_codes():
    section = (ROOT / "docs/reference/command-line.md").read_text().partition("## Exit codes")[2].partition("\n## ")[0]
    rows = re.findall(r"^\| (\d+) \| (.+) \|$", section, re.MULTILINE)
    assert {int(code): text.replace("\\|", "|") for code, text in rows} == EXIT_CODES


def test_no_command_uses_an_undocumented_exit_code():
    sources = "".join(path.read_text() for path in (ROOT / "orchestr8/cli").rglob("*.py"))
    named = {int(code) for code in re.findall(r"(?:exit_code=|SystemExit\(|\.exit\()(\d+)", sources)}
    named |= {failure(kind("x")).exit_code for kind in errors.BY_CODE.values()}
    assert named - set(EXIT_CODES) == set()


@pytest.mark.parametrize(
    ("kind", "code"),
    [(errors.NoQuorum, 6), (errors.OlderMasters, 6), (errors.Superseded, 5), (BadRelease, 9), (errors.StorageFull, 1)],
)
def test_error_subclass_uses_the_exit_code_of_its_base(kind, code):
    assert failure(kind("x")).exit_code == code


@pytest.mark.parametrize(
    "line",
    [
        "get",
        "get -A -l app=web",
        "describe",
        "scale --replicas 1",
        *(f"rollout {verb}" for verb in ("history", "pause", "restart", "resume", "status", "undo")),
        "join 127.0.0.1:1 --no-start --own-address 127.0.0.1 --data-dir {home}/data --config-dir {home}/etc",
    ],
)
def test_a_missing_argument_is_a_usage_error_as_in_the_first_release(cli, line):
    result = cli(line.format(home=cli.home), stdin="")
    assert result.exit_code == 2 and "Missing argument" in result.stderr


@pytest.mark.parametrize("line", ["delete", "logs"])
def test_delete_and_logs_without_arguments_still_exit_with_1(cli, line):
    assert cli(line).exit_code == 1


def test_terminating_namespace_is_not_reported_as_a_missing_permission():
    denial = NamespaceTerminating(ResourceTarget(kinds.by_name("Secret"), "shop"), "a")
    reported = failure(errors.Forbidden(denial.message), where="shop.yaml:3")
    assert reported.hint.startswith("wait until the namespace is gone") and reported.hint.endswith("namespace/shop")


@pytest.mark.parametrize(
    ("command", "default"), [(export, "all namespaces"), (audit, "all namespaces"), (get, "context")]
)
def test_help_names_the_default_namespace(command, default):
    (option,) = (each for each in command.params if each.name == "namespace")
    assert default in option.help
