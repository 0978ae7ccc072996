"""Test what people import from Python: the page's example, every kind by name, and all that was released once."""

from __future__ import annotations

import inspect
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
from tests.unit.master.apiserver.kubectl import kubectl_for
from tests.unit.master.apiserver.local_api import Api

PAGE = Path(__file__).parents[3] / "docs/reference/python-client.md"

# The first released version offered these arguments, in this order. Programs use them.
RELEASED = {
    "access.Access": "servers, namespace='default', context='', ca_pem=None, certificate_pem=None, key_pem=None,"
    " token=None, verify=True",
    "access.load": "paths, context=None",
    "access.ssl_context": "access",
    "connection.Connection": "stream, host, token",
    "connection.Connection.ask": "self, method, path, body, content_type",
    "connection.Connection.begin": "self, method, path",
    "connection.Connection.drop": "self",
    "connection.Connection.line": "self",
    "failures.from_response": "code, body",
    "failures.from_status": "status",
    "image_archive.Archive": "path",
    "image_archive.Archive.images": "self",
    "image_archive.Archive.piece": "self, part, offset, size_bytes",
    "image_archive.Found": "*, names, parts",
    "image_archive.Part": "*, digest, size_bytes, member='', data=b''",
    "image_archive.unique": "parts",
    "manifests.Manifest": "where, document",
    "manifests.ManifestError": "where, message",
    "manifests.parse": "text, source",
    "manifests.read": "sources, *, recursive=False",
    "resources.Catalogue": "resources",
    "resources.Catalogue.by_kind": "self, api_version, kind",
    "resources.Catalogue.find": "self, name",
    "resources.Catalogue.find_all": "self, names",
    "resources.Catalogue.plurals": "self",
    "resources.Resource": "group, version, plural, kind, namespaced, singular='', short_names=(), categories=(),"
    " verbs=()",
    "resources.Resource.path": "self, namespace=None, name='', subresource=''",
    "resources.parse": "documents",
    "resources.with_query": "path, query",
    "session.Client": "access",
    "session.Client.aclose": "self",
    "session.Client.create": "self, obj",
    "session.Client.delete": "self, cls, namespace, name, options=None",
    "session.Client.get": "self, cls, namespace, name",
    "session.Client.list": "self, cls, namespace=None, *, labels='', fields=''",
    "session.Client.patch": "self, cls, namespace, name, changes, *,"
    " content_type='application/strategic-merge-patch+json'",
    "session.Client.request": "self, method, path, body=None, *, content_type='application/json'",
    "session.Client.update": "self, obj",
    "session.Client.watch": "self, cls, namespace=None, *, labels='', fields='', revision=''",
    "session.Watch": "client, cls, path, revision, found",
    "session.open_client": "access",
    "threeway.is_built_in": "manifest",
    "threeway.patch": "manifest, live",
}
RELEASED_VALUES = {
    "access": ["EXTENSION"],
    "connection": ["JSON", "LOST"],
    "manifests": ["FILE_BYTES"],
    "resources": ["DISCOVERY_ACCEPT", "DISCOVERY_PATHS", "TABLE_ACCEPT"],
    "session": ["MERGE", "STRATEGIC"],
}


def example() -> str:
    match = re.search(r"```python\n(.*?)```", PAGE.read_text(), re.DOTALL)
    assert match is not None
    return match[1]


async def test_the_pages_example_does_what_the_page_says(tmp_path: Path) -> None:
    async with kubectl_for(Api(), tmp_path) as kubectl:
        environment = {**os.environ, "KUBECONFIG": str(kubectl.kubeconfig())}
        with trio.fail_after(60):
            done = await trio.run_process([sys.executable, "-c", example()], capture_stdout=True, env=environment)
    printed = done.stdout.decode().splitlines()[-1]
    assert printed == "ADDED colors {'door': 'blue', 'wall': 'green'}"
    assert f"`{printed}`" in PAGE.read_text()


@pytest.mark.parametrize("kind", kinds.KINDS, ids=lambda kind: kind.kind)
def test_every_kind_is_imported_by_its_name(kind: Any) -> None:
    assert getattr(orchestr8.client, kind.cls.__name__) is kind.cls


def test_the_parts_of_kinds_are_imported_too_and_nothing_else_is_there() -> None:
    from orchestr8.client import Container, DeploymentSpec, LabelSelector, OwnerReference, PodTemplateSpec, open_client

    assert {each.__module__.split(".")[1] for each in (Container, DeploymentSpec, LabelSelector)} == {"api"}
    assert OwnerReference(name="a").name == "a"
    assert PodTemplateSpec().spec is not None
    assert open_client is import_module("orchestr8.client.session").open_client
    assert all(hasattr(orchestr8.client, name) for name in orchestr8.client.__all__)
    with pytest.raises(ImportError, match="Gadget"):
        from orchestr8.client import Gadget  # noqa: F401


@pytest.mark.parametrize("name", RELEASED)
def test_what_was_released_still_takes_the_same_arguments(name: str) -> None:
    module, *path = name.split(".")
    now: Any = import_module(f"orchestr8.client.{module}")
    for part in path:
        now = getattr(now, part)
    then = inspect.signature(eval(f"lambda {RELEASED[name]}: None"))
    today = list(inspect.signature(now).parameters.values())
    for index, known in enumerate(then.parameters.values()):
        if known.kind is known.KEYWORD_ONLY:
            parameter = next(each for each in today if each.name == known.name)
        else:
            parameter = today[index]
            assert parameter.kind is known.kind
        assert parameter.name == known.name
        assert known.default is known.empty or parameter.default == known.default
    others = [each for each in today if each.name not in then.parameters and each.kind is not each.VAR_KEYWORD]
    assert [each.name for each in others if each.default is each.empty] == []


@pytest.mark.parametrize("module", RELEASED_VALUES)
def test_constants_that_were_released_are_there(module: str) -> None:
    imported = import_module(f"orchestr8.client.{module}")
    assert [name for name in RELEASED_VALUES[module] if not hasattr(imported, name)] == []


def test_a_program_that_imports_the_package_alone_loads_no_models() -> None:
    code = "import sys, orchestr8.client; print({'anyio', 'msgspec', 'orchestr8.api.kinds'} & set(sys.modules))"
    assert subprocess.run([sys.executable, "-c", code], capture_output=True, check=True).stdout == b"set()\n"
