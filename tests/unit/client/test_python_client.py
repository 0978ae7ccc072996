"""Tests of the public Python interface: the documented example, and importing every kind by name."""

from __future__ import annotations

import os
import re
import subprocess
import sys
from importlib import import_module
from pathlib import Path
from typing import Any

import pytest
import trio

import orchestr8.client
from orchestr8.api import kinds
from tests import ROOT
from tests.support.apiserver.kubectl import kubectl_for
from tests.support.apiserver.local_api import Api

PAGE = ROOT / "docs/reference/python-client.md"


def example() -> str:
    match = re.search(r"```python\n(.*?)```", PAGE.read_text(), re.DOTALL)
    assert match is not None
    return match[1]


async def test_documented_example_prints_the_documented_output(tmp_path: Path) -> None:
    async with kubectl_for(Api(), tmp_path) as kubectl:
        environment = {**os.environ, "KUBECONFIG": str(kubectl.kubeconfig())}
        with trio.fail_after(60):
            done = await trio.run_process([sys.executable, "-c", example()], capture_stdout=True, env=environment)
    printed = done.stdout.decode().splitlines()[-1]
    assert printed == "ADDED colors {'door': 'blue', 'wall': 'green'}"
    assert f"`{printed}`" in PAGE.read_text()


def test_every_documented_name_can_be_imported() -> None:
    page = PAGE.read_text()
    imports = re.findall(r"from orchestr8\S* import [\w, ]+", page)
    errors = re.findall(r"`([A-Z]\w+)`", page.partition("| exception |")[2].partition("\n\n")[0])
    methods = re.findall(r"`(\w+)\(", page.partition("| method |")[2].partition("\n\n")[0])
    assert min(len(imports), len(errors), len(methods)) >= 3
    program = [*imports, f"from orchestr8.errors import {', '.join(errors)}", "from orchestr8.client import Client"]
    program += [f"Client.{name}" for name in methods]
    subprocess.run([sys.executable, "-c", "\n".join(program)], check=True)


@pytest.mark.parametrize("kind", kinds.KINDS, ids=lambda kind: kind.kind)
def test_every_kind_is_imported_by_its_name(kind: Any) -> None:
    assert getattr(orchestr8.client, kind.cls.__name__) is kind.cls


def test_nested_types_are_importable_and_unknown_names_are_not() -> None:
    from orchestr8.client import Container, DeploymentSpec, LabelSelector, OwnerReference, PodTemplateSpec, open_client

    assert {each.__module__.split(".")[1] for each in (Container, DeploymentSpec, LabelSelector)} == {"api"}
    assert orchestr8.client.ContainerResourceClaim(name="gpu").name == "gpu"
    assert OwnerReference(name="a").name == "a"
    assert PodTemplateSpec().spec is not None
    assert open_client is import_module("orchestr8.client.session").open_client
    assert all(hasattr(orchestr8.client, name) for name in orchestr8.client.__all__)
    with pytest.raises(ImportError, match="Gadget"):
        from orchestr8.client import Gadget  # noqa: F401
