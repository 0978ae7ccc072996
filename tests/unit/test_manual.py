"""Tests that the manual is accurate: its commands and objects are valid, and it lists every setting and default."""

from __future__ import annotations

import re
import shlex
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import click
import msgspec
import pytest
import yaml

from orchestr8.api import kinds
from orchestr8.api.cluster.settings import DEFAULTS
from orchestr8.api.encoding import codec
from orchestr8.api.validation import objects
from orchestr8.cli.main import main
from orchestr8.compose.files import Options
from orchestr8.compose.project import load
from orchestr8.config import MasterSettings, WorkerSettings
from orchestr8.master.operation_types import OPERATION_TYPES
from tests import ROOT

PAGES = [*ROOT.glob("*.md"), *(ROOT / "docs").glob("guide/*.md"), *(ROOT / "docs").glob("reference/*.md")]
MANUAL = "\n".join(page.read_text().replace("\\\n", "") for page in sorted(PAGES))
SETTINGS = (ROOT / "docs" / "reference" / "settings.md").read_text()
QUOTED = re.findall(r"`(orchestr8 [a-z][^`]*)`", MANUAL)
IN_BLOCKS = re.findall(r"^ *(?:\w+# )?(orchestr8 [a-z][^#\n]*)", MANUAL, flags=re.MULTILINE)
PARTS = [part.replace("\n", " ").strip() for line in QUOTED + IN_BLOCKS for part in re.split(r" &&? | \| | > ", line)]
COMMANDS = sorted({part for part in PARTS if part.startswith("orchestr8 ")})
ROW = re.compile(r"^\| `(\w+\.\w+)` \| ?(.*?) ?\|", flags=re.MULTILINE)
_BLOCKS = re.findall(r"^```yaml\n(.*?)^```$", MANUAL, flags=re.MULTILINE | re.DOTALL)
# Custom kinds need their definitions, so the tests of those definitions check them.
_CUSTOM_KINDS = tuple(
    f"apiVersion: {group}/" for group in ("gateway.networking.k8s.io", "ops.orchestr8.io", "snapshot.storage.k8s.io")
)
_CHART_VALUES = "kubeScheduler:"  # for kube-prometheus-stack; not an object
_CI_FILES = ("current-context:", "deploy:")  # tests/cluster/data/test_ci_tokens.py runs them
YAML = [text for text in _BLOCKS if not text.startswith((*_CUSTOM_KINDS, *_CI_FILES, _CHART_VALUES, "services:"))]
CLUSTER_SETTINGS = {"apiVersion": "orchestr8.io/v1", "kind": "ClusterSettings", "metadata": {"name": "cluster"}}


def test_there_are_commands_and_objects_to_check() -> None:
    assert len(COMMANDS) > 100
    assert len(YAML) > 5


@pytest.mark.parametrize("line", COMMANDS)
def test_every_command_in_the_manual_is_valid(line: str) -> None:
    command: click.Command = main
    words = shlex.split(line.partition(" -- ")[0])[1:]
    context = click.Context(main)
    while isinstance(command, click.Group) and words and command.get_command(context, words[0]) is not None:
        command = command.get_command(context, words.pop(0)) or command
    assert command is not main, f"there is no verb {words[0]!r}"
    if isinstance(command, click.Group) and words:
        assert not words[0].islower() or words[0].startswith("-"), f"there is no subcommand {words[0]!r}"
    known = {option for parameter in command.get_params(context) for option in parameter.opts}
    given = {word.partition("=")[0] for word in words if word.startswith("-")}
    letters = {f"-{letter}" for word in given - known if not word.startswith("--") for letter in word[1:]}  # -it
    assert {word for word in given if word.startswith("--") or word in known} | letters <= known


def test_guides_stay_short() -> None:
    words = {page.name: len(page.read_text().split()) for page in PAGES if page.parent.name == "guide"}
    assert 0 < sum(words.values()) <= 32_000
    assert [name for name, count in words.items() if count > 2_200] == [], "move exact rules to the reference"


def test_index_links_to_every_page() -> None:
    index = (ROOT / "docs" / "README.md").read_text()
    assert [page for page in PAGES if page.parent != ROOT and f"({page.parent.name}/{page.name})" not in index] == []


def test_every_type_of_operation_is_documented() -> None:
    page = (ROOT / "docs" / "reference" / "operations.md").read_text()
    assert [name for name in OPERATION_TYPES if f"`{name}`" not in page] == []


def test_every_command_is_in_the_command_line_reference() -> None:
    page = (ROOT / "docs" / "reference" / "command-line.md").read_text()
    assert [verb for verb in main.list_commands(click.Context(main)) if not re.search(rf"[` ]{verb}[` ]", page)] == []


@pytest.mark.parametrize(
    ("heading", "settings"), [("master.toml", MasterSettings()), ("worker.toml", WorkerSettings())]
)
def test_every_setting_is_documented_with_its_default(heading: str, settings: MasterSettings | WorkerSettings) -> None:
    table = SETTINGS.partition(f"| {heading} | default | |")[2].partition("\n\n")[0]
    documented = dict(ROW.findall(table))
    expected = {
        f"{section}.{key}": str(value) if value else ""
        for section, values in msgspec.to_builtins(settings).items()
        if section not in ("members", "log")
        for key, value in values.items()
    }
    assert {key: value for key, value in documented.items() if not key.startswith("log.")} == expected
    assert "log.level" in table


@pytest.mark.parametrize("text", YAML)
def test_every_object_of_the_manual_is_valid(text: str) -> None:
    value = CLUSTER_SETTINGS | yaml.safe_load(text)
    if kinds.by_name(value["kind"]).namespaced:
        value["metadata"].setdefault("namespace", "default")  # as `apply` does
    obj, unknown = codec.read(value["kind"], value)
    assert unknown == []
    complaints = [str(each) for each in objects.validate_create(obj)]
    assert [each for each in complaints if "..." not in each] == [], "dots stand for what is left out"


@pytest.mark.parametrize("text", [each for each in _BLOCKS if each.startswith("services:")])
def test_every_compose_file_of_the_manual_loads(text: str, tmp_path: Path) -> None:
    (tmp_path / "compose.yaml").write_text(text)
    assert load(Options(directory=str(tmp_path))).services.keys() == yaml.safe_load(text)["services"].keys()


def test_every_cluster_setting_is_documented() -> None:
    (shown,) = (yaml.safe_load(text) for text in YAML if text in SETTINGS)
    assert list(_left_out(shown["spec"], DEFAULTS.spec, "spec")) == []


def _left_out(shown: dict[str, Any], defaults: msgspec.Struct, path: str) -> Iterator[str]:
    for field in msgspec.structs.fields(defaults):
        default = getattr(defaults, field.name)
        if field.encode_name not in shown:
            yield f"{path}.{field.encode_name}"
        elif isinstance(default, msgspec.Struct):
            yield from _left_out(shown[field.encode_name], default, f"{path}.{field.encode_name}")
