"""Tests of the files on which a part's result depends."""

from __future__ import annotations

import re
from dataclasses import replace
from fnmatch import fnmatchcase

import pytest

from tests.runner import parts, record, repository, selection
from tests.runner.areas import AREAS
from tests.runner.inputs import Inputs, is_used_by
from tests.runner.parts import Part
from tests.runner.references import is_test
from tests.runner.repository import Tree

PARTS = (Part("network", 1, tests=("tests/a",)), Part("dashboard", 1, tests=("tests/b",)), Part("unit", 1, make=("u",)))
SOURCES = {
    "tests/__init__.py": "",
    "tests/conftest.py": 'pytest_plugins = ["tests.support.plugin"]',
    "tests/a/__init__.py": "",
    "tests/a/test_a.py": '"""docs/unread.md"""\nfrom tests.support import first\nROOT / "docs" / "read.md"',
    "tests/b/__init__.py": "",
    "tests/b/test_b.py": 'run("-m", "tests.support.program")\nROOT / "docs/samples" / name',
    "tests/support/__init__.py": "",
    "tests/support/plugin.py": "",
    "tests/support/first.py": "def call():\n    import tests.support.second",
    "tests/support/second.py": "",
    "tests/support/program.py": "",
}
# The command or the package through which a test requests each feature that some parts do not use.
REQUESTS = {
    "releases": r'\("(deploy|expose|rollback)",|orchestr8 (deploy|expose|rollback) |orchestr8\.master\.applications',
    "sources": r'\("source",|orchestr8 source |orchestr8\.master\.sources',
    "compose": r'\("compose",|orchestr8 compose |orchestr8\.compose',
    "databases": r'\("(database|clone)",|orchestr8 (database|clone) |orchestr8\.master\.(databases|clones)',
    "rewind": r"--at\b|orchestr8\.master\.rewind",
    "dashboard": r'\("dashboard"|orchestr8 dashboard|(orchestr8\.master|tests\.cluster)\.dashboard',
}


def digests(sources, executables=(), chosen=PARTS):
    contents = {file: text.encode() for file, text in sources.items()}
    inputs = Inputs(Tree(contents, set(executables), dict.fromkeys(contents, 0)))
    return {part.name: inputs.fingerprint(part).digests for part in chosen}


@pytest.mark.parametrize(
    ("file", "names"),
    [
        ("orchestr8/store/new.py", "network dashboard unit"),
        ("orchestr8/dashboard/new.js", "dashboard unit"),
        ("orchestr8/unknown/new.py", "network dashboard unit"),
        ("unknown", "network dashboard unit"),
        ("requirements.lock", "network dashboard unit"),
        ("Makefile", "network dashboard unit"),
        ("tests/downloads.py", "network dashboard unit"),
        ("tests/conftest.py", "network dashboard unit"),
        ("tests/unknown/data", "network dashboard unit"),
        ("tests/support/plugin.py", "network dashboard unit"),
        ("tests/support/data.json", "network dashboard unit"),
        ("tests/support/application/__init__.py", "network dashboard unit"),
        ("tests/support/second.py", "network unit"),
        ("tests/support/program.py", "dashboard unit"),
        ("tests/a/test_new.py", "network unit"),
        ("tests/a/conftest.py", "network unit"),
        ("tests/a/chart/Chart.yaml", "network unit"),
        ("tests/unit/test_new.py", "unit"),
        ("docs/read.md", "network unit"),
        ("docs/samples/new.yaml", "dashboard unit"),
        ("docs/unread.md", "unit"),
        ("README.md", "unit"),
        (record.FILE, ""),
    ],
)
def test_a_change_reaches_the_parts_that_could_depend_on_it(file, names):
    before, after = digests(SOURCES), digests(SOURCES | {file: SOURCES.get(file, "") + "\n# changed"})
    assert [name for name in before if before[name] != after[name]] == names.split()


def test_a_name_a_mode_and_the_definition_of_the_part_count_as_content():
    sources = SOURCES | {"orchestr8/store/a.py": ""}
    variants = [
        digests(sources),
        digests(SOURCES | {"orchestr8/store/b.py": ""}),
        digests(sources, executables=["orchestr8/store/a.py"]),
        digests(sources, chosen=[replace(PARTS[0], marker="three_masters")]),
        digests(sources, chosen=[PARTS[0].with_environment(O8_HAPROXY="trixie")]),
    ]
    assert len({str(each["network"]) for each in variants}) == len(variants)
    assert digests(sources, chosen=[replace(PARTS[0], minutes=9)])["network"] == variants[0]["network"]


@pytest.mark.parametrize("name", [name for name, area in AREAS.items() if area.unused_by])
def test_a_part_that_is_said_not_to_use_an_area_has_no_test_of_it(name):
    area, contents = AREAS[name], repository.read_tree().contents
    assert [it for it in area.unused_by.split() if not any(fnmatchcase(part.name, it) for part in parts.ALL)] == []
    users = {file for file in filter(is_test, contents) if re.search(REQUESTS[name].encode(), contents[file])}
    assert users
    users |= {file for file in contents if any(selection.matches(file, it) for it in selection.test_patterns(area))}
    unused_by = [part for part in parts.ALL if not is_used_by(area, part)]
    assert [(part.name, file) for part in unused_by for file in filter(part.contains, users)] == []


@pytest.mark.slow
@pytest.mark.parametrize(
    ("file", "user", "other"),
    [
        ("docs/guide/tutorial.md", "install", "cluster"),
        ("docs/guide/ci.md", "data", "install"),
        ("CHANGELOG.md", "install", "vm-node"),
        ("README.md", "vm-node", "network"),
        ("tests/fleet/steps.py", "fleet", "vm-node"),
        ("tests/cluster/runtime/inside/real.py", "podman-5.8.2", "kubernetes"),
        ("tests/support/cluster/django_shop/app/shop/views.py", "data", "network"),
        ("tests/vm/prepare.py", "vm-arm64", "cluster"),
        ("tests/unit/test_docs.py", "debian-trixie", "integration"),
    ],
)
def test_the_inputs_of_the_real_parts(file, user, other):
    inputs = Inputs(repository.read_tree())
    files = {part.name: inputs.list_files(part).values() for part in parts.ALL if part.name in (user, other)}
    assert [name for name in files if any(file in each for each in files[name])] == [user]
