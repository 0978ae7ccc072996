"""Tests that a project with one unusual value is either converted or rejected with an error, never a traceback."""

from __future__ import annotations

import contextlib
import json
import os
import shutil
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from orchestr8.client.manifests import ManifestError
from orchestr8.compose import yaml_file
from orchestr8.compose.files import Options
from tests.support.compose.samples import EVERYTHING, converted

ODD = (None, "", True, -1, 1.5, 10**30, "a:b:c/d=e", "\0é²", "$", [], [None], [[]], [{}], {}, {"a": {"b": None}})
STEP = int(os.environ.get("O8_ODD_STEP", "37"))


def variants(value: Any) -> Iterator[Any]:
    yield from ODD
    if isinstance(value, dict):
        yield from ({**value, key: each} for key, item in value.items() for each in variants(item))
    elif isinstance(value, list):
        yield from ([*value[:n], each, *value[n + 1 :]] for n, item in enumerate(value) for each in variants(item))


def test_no_odd_value_causes_a_traceback(directory: Path) -> None:
    shutil.copytree(EVERYTHING, directory, dirs_exist_ok=True)
    (document,) = yaml_file.documents(Path("compose.yaml").read_text())
    projects, taken = list(variants(document.value))[::STEP], 0
    for project in projects:
        Path("compose.yaml").write_text(json.dumps(project))
        with contextlib.suppress(ManifestError):
            converted(Options(["compose.yaml"], profiles=["debug"]))
            taken += 1
    assert 0 < taken < len(projects)
