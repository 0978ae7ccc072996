"""Cluster access with this host's own credentials (a master's CA or a worker's certificate), not a kubeconfig."""

from __future__ import annotations

import json
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

from orchestr8.cli.access.local_master import direct_servers, kubeconfig_document
from orchestr8.cli.transport.cluster import Cluster
from orchestr8.config import MasterSection, MasterSettings, WorkerSettings
from orchestr8.errors import ConfigError
from orchestr8.pki import files, kubeconfig


@contextmanager
def as_administrator(settings: MasterSettings) -> Iterator[Cluster]:
    """Connect as the administrator, preferring the local master. Raises ConfigError if there is no CA."""
    with _connect(kubeconfig_document(settings, None, direct_servers(settings))) as cluster:
        yield cluster


@contextmanager
def as_node(settings: WorkerSettings) -> Iterator[Cluster]:
    """Connect as this host's node, which may access itself and its pods. Raises ConfigError."""
    from orchestr8.worker.agent.masters.link import known_masters

    directory = Path(settings.worker.data_dir)
    identity = files.load_identity(directory / "pki")
    hosts = [address.rpartition(":")[0] for address in known_masters(directory, settings.worker.masters)]
    if identity is None or not hosts:
        raise ConfigError("this host has not joined a cluster as a worker")
    servers = [kubeconfig.server_url(host, MasterSection().api_port) for host in hosts]
    with _connect(kubeconfig.kubeconfig_for_identity(identity, settings.worker.name, servers)) as cluster:
        yield cluster


@contextmanager
def _connect(document: dict[str, Any]) -> Iterator[Cluster]:
    with tempfile.NamedTemporaryFile("w", encoding="utf-8") as file:
        json.dump(document, file)
        file.flush()
        cluster = Cluster([Path(file.name)], None, None)
    try:
        yield cluster
    finally:
        cluster.api.close()
