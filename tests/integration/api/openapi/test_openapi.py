"""Tests that the OpenAPI documents are consistent, and that the real ``kubectl explain`` can read them."""

from __future__ import annotations

import json
import re
import subprocess
import sys
import threading
from collections.abc import Iterator
from hashlib import sha256
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path
from typing import Any

import pytest

from orchestr8.api import kinds, openapi
from orchestr8.api.machinery.kind import Kind
from orchestr8.api.machinery.shape import fields_of
from tests.support.go import QUICK_START

KUBECTL = Path(sys.executable).with_name("kubectl")


def references(value: Any) -> Iterator[str]:
    if isinstance(value, dict):
        for key, item in value.items():
            if key == "$ref" and isinstance(item, str):  # JSONSchemaProps has a property named $ref
                yield item
            else:
                yield from references(item)
    elif isinstance(value, list):
        for item in value:
            yield from references(item)


@pytest.mark.parametrize(("group", "version"), openapi.group_versions())
def test_every_ref_resolves(group: str, version: str) -> None:
    document = openapi.document(group, version)
    names = {f"#/components/schemas/{name}" for name in document["components"]["schemas"]}
    assert set(references(document)) <= names


def test_every_kind_has_a_schema_and_a_patch_that_takes_field_validation() -> None:
    for kind in kinds.SERVED:
        document = openapi.document(kind.group, kind.version)
        wanted = {"group": kind.group, "version": kind.version, "kind": kind.kind}
        schemas = [
            schema
            for schema in document["components"]["schemas"].values()
            if wanted in schema.get("x-kubernetes-group-version-kind", ())
        ]
        assert len(schemas) == 1
        operations = [
            operation
            for path in document["paths"].values()
            for verb, operation in path.items()
            if verb == "patch" and operation["x-kubernetes-group-version-kind"] == wanted
        ]
        if kind.stored:
            names = {parameter["name"] for parameter in operations[0]["parameters"]}
            assert {"dryRun", "fieldManager", "fieldValidation", "force"} <= names


METHODS = {
    "create": "post",
    "delete": "delete",
    "deletecollection": "delete",
    "get": "get",
    "list": "get",
    "patch": "patch",
    "update": "put",
}


@pytest.mark.parametrize("kind", kinds.SERVED, ids=lambda kind: f"{kind.plural}.{kind.group}")
def test_every_verb_of_a_kind_and_its_subresources_is_an_operation(kind: Kind) -> None:
    paths = openapi.document(kind.group, kind.version)["paths"]
    base = f"/apis/{kind.group}/{kind.version}" if kind.group else f"/api/{kind.version}"
    collection = f"{base}/namespaces/{{namespace}}/{kind.plural}" if kind.namespaced else f"{base}/{kind.plural}"
    wanted = {
        (collection if verb in ("create", "deletecollection", "list") else f"{collection}/{{name}}", METHODS[verb])
        for verb in kind.verbs
        if verb != "watch"  # a watch is a list with watch=true
    }
    wanted |= {(f"{collection}/{{name}}/{sub.name}", METHODS[verb]) for sub in kind.subresources for verb in sub.verbs}
    there = {(path, method) for path, item in paths.items() for method in item if method != "parameters"}
    assert wanted <= there
    for path, method in wanted:
        named = set(re.findall(r"{(\w+)}", path))
        assert {parameter["name"] for parameter in paths[path].get("parameters", ())} == named
        assert "default" in paths[path][method]["responses"]


@pytest.mark.parametrize(("group", "version"), openapi.group_versions())
def test_operation_ids_are_unique(group: str, version: str) -> None:
    paths = openapi.document(group, version)["paths"].values()
    names = [operation["operationId"] for item in paths for key, operation in item.items() if key != "parameters"]
    assert len(names) == len(set(names))


def test_index_urls_contain_the_content_hash() -> None:
    paths = openapi.index()["paths"]
    assert set(paths) >= {"api/v1", "apis/apps/v1"}
    for group, version in openapi.group_versions():
        url = paths[f"apis/{group}/{version}" if group else f"api/{version}"]["serverRelativeURL"]
        assert url.endswith(f"?hash={sha256(openapi.text(group, version)).hexdigest().upper()}")


def test_a_group_that_is_not_served_has_no_document() -> None:
    with pytest.raises(KeyError):
        openapi.document("gadgets", "v1")


def answers() -> dict[str, Any]:
    groups = {group: version for group, version in openapi.group_versions() if group}
    by_path: dict[str, Any] = {
        "/api": {"kind": "APIVersions", "versions": ["v1"]},
        "/apis": {
            "kind": "APIGroupList",
            "apiVersion": "v1",
            "groups": [
                {"name": group, "versions": [{"groupVersion": f"{group}/{version}", "version": version}]}
                for group, version in groups.items()
            ],
        },
        "/openapi/v3": openapi.index(),
    }
    for group, version in openapi.group_versions():
        place = f"apis/{group}/{version}" if group else f"api/{version}"
        by_path[f"/openapi/v3/{place}"] = openapi.document(group, version)
        by_path[f"/{place}"] = {
            "kind": "APIResourceList",
            "apiVersion": "v1",
            "groupVersion": place.partition("/")[2],
            "resources": [
                {
                    "name": kind.plural,
                    "singularName": kind.singular,
                    "kind": kind.kind,
                    "namespaced": kind.namespaced,
                    "verbs": list(kind.verbs),
                    "shortNames": list(kind.short_names),
                }
                for kind in kinds.SERVED
                if (kind.group, kind.version) == (group, version)
            ],
        }
    return by_path


@pytest.fixture(scope="module")
def server() -> Iterator[str]:
    known = answers()

    class Handler(BaseHTTPRequestHandler):
        def do_GET(self) -> None:
            answer = known.get(self.path.partition("?")[0])
            body = json.dumps(answer).encode()
            self.send_response(200 if answer is not None else 404)
            self.send_header("Content-Type", "application/json")
            self.send_header("Content-Length", str(len(body)))
            self.end_headers()
            self.wfile.write(body)

        def log_message(self, format: str, *args: Any) -> None: ...

    httpd = HTTPServer(("127.0.0.1", 0), Handler)
    thread = threading.Thread(target=httpd.serve_forever, args=(0.01,))
    thread.start()
    yield f"http://127.0.0.1:{httpd.server_port}"
    httpd.shutdown()
    thread.join()
    httpd.server_close()


@pytest.fixture(scope="module")
def home(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """Return a home directory that all calls share, so that kubectl can cache the documents."""
    return tmp_path_factory.mktemp("home")


@pytest.mark.parametrize("kind", [kind for kind in kinds.KINDS if kind.stored], ids=lambda kind: kind.kind)
def test_kubectl_explains_every_kind_recursively(server: str, home: Path, kind: Kind) -> None:
    output = explained(server, home, f"{kind.plural}.{kind.group}".strip("."), "--recursive")
    assert f"KIND:       {kind.kind}\n" in output and "DESCRIPTION:\n    <empty>" not in output
    for name in fields_of(kind.cls):
        assert f"\n  {name}\t<" in output, f"{name} is not explained"


@pytest.mark.parametrize(
    ("what", "expected"),
    [
        (
            "pod.spec.containers",
            ["FIELD: containers <[]Container>", "imagePullPolicy\t<string>", "name\t<string> -required-"],
        ),
        (
            "deployment.spec.strategy",
            ["KIND:       Deployment", "GROUP:      apps", "rollingUpdate\t<RollingUpdateDeployment>"],
        ),
        ("svc.spec.ports.targetPort", ["FIELD: targetPort <IntOrString>", "Defaults to the value of port"]),
        ("configmap", ["data\t<map[string]string>"]),
        ("endpointslice.endpoints.conditions", ["serving\t<boolean>"]),
        ("lease.spec", ["renewTime\t<string>"]),
        ("node.status.capacity", ["FIELD: capacity <map[string]Quantity>"]),
    ],
)
def test_kubectl_explains_from_the_documents(server: str, home: Path, what: str, expected: list[str]) -> None:
    output = explained(server, home, what)
    for text in expected:
        assert text in output


def explained(server: str, home: Path, *words: str) -> str:
    done = subprocess.run(
        [KUBECTL, "--server", server, "--cache-dir", home, "explain", *words],
        capture_output=True,
        check=False,
        env={"HOME": str(home), **QUICK_START},
        text=True,
        timeout=60,
    )
    assert done.returncode == 0, done.stderr
    return done.stdout
