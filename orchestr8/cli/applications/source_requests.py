"""Requests about git sources that `source` and `deploy` share."""

from __future__ import annotations

import re
import shlex
from typing import Any
from urllib.parse import quote

from orchestr8.cli.output import printing
from orchestr8.cli.output.failures import TIMED_OUT, Failure
from orchestr8.cli.transport.cluster import SOURCES_PATH, Cluster

Source = dict[str, Any]
_POLL_SECONDS = 0.3


def source_path(cluster: Cluster, *name: str) -> str:
    parts = (quote(each.removeprefix("source/"), safe="") for each in (cluster.namespace, *name))
    return "/".join((SOURCES_PATH, *parts))


def default_source_name(url: str) -> str:
    repository = re.split("[/:]", url.rstrip("/"))[-1].removesuffix(".git").lower()
    return re.sub("[^a-z0-9]+", "-", repository)[:40].strip("-") or "source"


def find_source(cluster: Cluster, name: str) -> Source | None:
    return next((each for each in cluster.api.get(source_path(cluster))["items"] if each["name"] == name), None)


def webhook_url(cluster: Cluster, added: Source) -> str:
    return f"{added.get('publicUrl') or cluster.external_server()}{added['webhook']}"


def wait_for_answer(cluster: Cluster, requested: Source, wait_seconds: float) -> Source:
    """Return the source once the requested sync has finished. Raises Failure."""
    deadline, current, name = cluster.clock.monotonic_seconds() + wait_seconds, requested, requested["name"]
    with printing.ProgressLine() as progress:
        while current["id"] != requested["id"] or current["status"]["answered"] < requested["requested"]:
            if cluster.clock.monotonic_seconds() >= deadline:
                hint = f"orchestr8 source list {shlex.quote(name)} -n {cluster.namespace}"
                raise Failure(f"timed out waiting for source {name} to sync", hint, TIMED_OUT)
            progress.update(f"syncing source/{name}")
            cluster.clock.sleep(_POLL_SECONDS)
            current = find_source(cluster, name) or current
    return current
