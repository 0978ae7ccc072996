"""Fixtures for image tests: the shared cluster and a fake registry, served over both HTTP and HTTPS."""

from __future__ import annotations

import json
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from tests.cluster.api import Api, Refused, until
from tests.cluster.cluster import Cluster
from tests.cluster.lab import Host
from tests.cluster.lab.lab import REGISTRY_HOST
from tests.cluster.space import Space, space

PLAIN, SECURE = "registry.lab:5001", "registry.lab:5443"
_SETTINGS = "/apis/orchestr8.io/v1/clustersettings"
_ROOT = Path(__file__).resolve().parents[3]


class Registry:
    """A client of the fake registry's controls. ``authority`` is the CA certificate (PEM) for SECURE."""

    def __init__(self, host: Host, authority: str) -> None:
        self._host = host
        self.authority = authority

    def repair(self, way: str) -> None:
        self._ask("-X", "POST", f"http://{PLAIN}/control/mend/{way}")

    def spoil(self, way: str) -> None:
        self._ask("-X", "POST", f"http://{PLAIN}/control/break/{way}")

    def asked(self, path: str) -> list[list[str]]:
        """Return [user, method, path] of each request whose path contains ``path``, in order."""
        return [entry for entry in json.loads(self._ask(f"http://{PLAIN}/control/log")) if path in entry[2]]

    def _ask(self, *arguments: str) -> str:
        return self._host.run(["curl", "-sf", *arguments]).stdout


class Settings:
    """The cluster's ClusterSettings object, which is deleted at the end of the test."""

    def __init__(self, api: Api) -> None:
        self._api = api

    def set(self, **spec: Any) -> None:
        """Replace the settings in one write, so that the nodes never fall back to the defaults in between."""
        body = {"apiVersion": "orchestr8.io/v1", "kind": "ClusterSettings", "metadata": {"name": "cluster"}}
        try:
            self._api.request("POST", _SETTINGS, {**body, "spec": spec})
        except Refused as refused:
            if refused.code != 409:
                raise
            patch = [{"op": "add", "path": "/spec", "value": spec}]
            self._api.request("PATCH", f"{_SETTINGS}/cluster", patch, media_type="application/json-patch+json")

    def clear(self) -> None:
        try:
            self._api.request("DELETE", f"{_SETTINGS}/cluster")
        except Refused as refused:
            if refused.code != 404:
                raise


@pytest.fixture(scope="package")
def registry(shared_cluster: Cluster) -> Registry:
    host = shared_cluster.lab[REGISTRY_HOST]
    directory = shared_cluster.lab.directory / "secure"
    directory.mkdir()
    name = SECURE.partition(":")[0]
    subprocess.run(
        [
            *("openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:prime256v1", "-nodes"),
            *("-keyout", "key.pem", "-out", "cert.pem", "-days", "2", "-subj", f"/CN={name}"),
            *("-addext", f"subjectAltName=DNS:{name}"),
        ],
        cwd=directory,
        check=True,
        capture_output=True,
    )
    certificate = [str(directory / "cert.pem"), str(directory / "key.pem")]
    for address, arguments in ((PLAIN, []), (SECURE, certificate)):
        port = address.partition(":")[2]
        with (host.directory / f"registry-{port}.log").open("wb") as log:
            host.popen(
                [sys.executable, "-m", "tests.cluster.images.server", port, *arguments],
                cwd=str(_ROOT),
                stdout=log,
                stderr=log,
            )
    until(
        "both registries respond",
        lambda: [
            host.run(["curl", "-sk", url], check=False).returncode
            for url in (f"http://{PLAIN}/v2/", f"https://{SECURE}/v2/")
        ],
        holds=lambda codes: codes == [0, 0],
    )
    return Registry(host, (directory / "cert.pem").read_text())


@pytest.fixture
def settings(shared_cluster: Cluster) -> Iterator[Settings]:
    cluster_settings = Settings(shared_cluster.api)
    yield cluster_settings
    cluster_settings.clear()


@pytest.fixture(scope="package")
def here(shared_cluster: Cluster) -> Iterator[Space]:
    with space(shared_cluster.api, "node-images") as namespace:
        yield namespace
