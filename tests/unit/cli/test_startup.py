"""Tests of CLI startup and exit. To start quickly, `orchestr8 get` must not import the daemons' modules."""

import json
import subprocess
import sys

import pytest

from orchestr8.api import kinds
from orchestr8.api.apply import server_side
from orchestr8.api.apply.layout import layout_of

HEAVY = [
    "trio",
    "anyio",
    "structlog",
    "podman",
    "cryptography",
    "rich",
    "httpx",
    "requests",
    "msgspec",
    "msgpack",
    "pysyncobj",
    "orchestr8.api.cluster.settings",
    "orchestr8.api.images.dockerfile",
    "orchestr8.api.kinds",
    "orchestr8.applications.starter.dockerfile",
    "orchestr8.client.manifests",
    "orchestr8.client.proxy",
    "orchestr8.master",
    "orchestr8.pki",
    "orchestr8.raft",
    "orchestr8.store",
    "orchestr8.worker",
]

PROGRAM = f"""
import json, sys
from orchestr8.cli.main import main
try:
    main(sys.argv[1:], prog_name="orchestr8", standalone_mode=False)
finally:
    print(json.dumps(sorted(set({HEAVY!r}) & set(sys.modules))), file=sys.stderr)
"""


def loaded(*words: str, kubeconfig: object = "", home: object = "/nowhere") -> list[str]:
    environment = {"KUBECONFIG": str(kubeconfig), "HOME": str(home), "PATH": "/usr/bin:/bin"}
    done = subprocess.run(
        [sys.executable, "-c", PROGRAM, *words], capture_output=True, text=True, env=environment, check=True
    )
    return json.loads(done.stderr.splitlines()[-1])


def test_get_imports_no_heavy_modules(cli, api):
    api.put("/api/v1/namespaces/default/pods/a", {"kind": "Pod", "metadata": {"name": "a", "namespace": "default"}})
    assert loaded("get", "pods", kubeconfig=cli.kubeconfig, home=cli.home) == []


@pytest.mark.parametrize("name", server_side._MODEL_MODULES)
def test_apply_finds_the_model_of_a_common_kind_without_the_registry(name):
    document = dict(zip(("apiVersion", "kind"), name.split(), strict=True))
    assert server_side.layout_for(document) is layout_of(kinds.model_of(document))


def test_apply_does_not_import_all_kinds():
    assert loaded("apply", "--help") == ["msgspec", "orchestr8.client.manifests"]


@pytest.mark.parametrize("command", ["deploy", "rollback"])
def test_release_of_an_image_imports_neither_builds_nor_kinds(command):
    assert loaded(command, "--help") == ["msgspec"]


def test_help_imports_no_heavy_modules():
    assert loaded("--help") == []


def test_entry_point_prevents_libraries_from_importing_rich():
    def loads_rich(first):
        program = f"import {first}, structlog, sys; print('rich.console' in sys.modules)"
        return subprocess.check_output([sys.executable, "-c", program], text=True).strip()

    assert (loads_rich("orchestr8"), loads_rich("orchestr8.__main__")) == ("True", "False")


def test_process_flushes_its_output_and_keeps_its_exit_code(cli, api):
    def run(words, reader):
        command = f"{sys.executable} -m orchestr8 {words} | {reader}; echo ${{PIPESTATUS[0]}}"
        environment = {"KUBECONFIG": str(cli.kubeconfig), "HOME": str(cli.home), "PATH": "/usr/bin:/bin"}
        done = subprocess.run(["bash", "-c", command], capture_output=True, text=True, env=environment, check=True)
        return done.stdout.split()

    data = {"a": "x" * 200_000}
    api.put("/api/v1/namespaces/default/configmaps/a", {"kind": "ConfigMap", "metadata": {"name": "a"}, "data": data})
    assert run("get configmap a -o jsonpath={.data.a}", "wc -c") == ["200000", "0"]
    assert run("get configmap a -o json", "true") == ["141"]
    assert run("get configmap b", "cat") == ["3"]
