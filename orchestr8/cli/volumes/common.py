"""Helpers that the subcommands of `orchestr8 volume` share."""

from __future__ import annotations

import json
from typing import Any
from urllib.parse import quote

import click

from orchestr8.cli.cluster import Cluster, split_lines
from orchestr8.cli.display import output
from orchestr8.cli.display.wrapping import echo
from orchestr8.cli.failures import Failure
from orchestr8.cli.verbs.completion import complete_names
from orchestr8.client.failures import from_status
from orchestr8.errors import Unavailable

VOLUMES_PATH = "/orchestr8/v1/volumes"
IDLE_TIMEOUT_SECONDS = 120.0
CLAIM_ARGUMENT = click.argument("claim", metavar="CLAIM", shell_complete=complete_names("persistentvolumeclaims"))
_PROGRESS_TIMEOUT_SECONDS = 30.0  # the master sends a line every second


def claim_path(cluster: Cluster, claim: str, verb: str, route: str = VOLUMES_PATH) -> str:
    kind, _, name = claim.rpartition("/")
    if kind not in ("", "pvc", "persistentvolumeclaim", "persistentvolumeclaims"):
        raise Failure(f"{kind} is not a PersistentVolumeClaim", "list the claims with `orchestr8 get pvc`", 4)
    return f"{route}/{quote(cluster.namespace)}/{quote(name)}/{verb}"


def run_with_progress(
    cluster: Cluster, path: str, body: dict[str, Any], done: str, *, silent_seconds: float = _PROGRESS_TIMEOUT_SECONDS
) -> Any:
    """Start a long operation (master/storage/progress.py), show its progress on a terminal, and return its result.

    ``done`` follows the number of bytes, as in "5 MiB copied".
    """
    with output.ProgressLine() as progress:
        chunks = cluster.api.stream(path, silent_seconds=silent_seconds, method="POST", body=body)
        for line in split_lines(chunks):
            message = json.loads(line)
            if "result" in message:
                return message["result"]
            if "error" in message:
                raise from_status(message["error"])
            total = f" of {format_size(message['total'])}" if message.get("total") else ""
            progress.update(message.get("step") or f"{format_size(message['bytes'])}{total} {done}")
    raise Unavailable(f"{cluster.api.server} closed the connection before it finished: see `orchestr8 volume list`")


def format_size(count: float) -> str:
    for unit in ("B", "KiB", "MiB", "GiB"):
        if count < 1024:
            return f"{count:.0f} {unit}" if count >= 10 or unit == "B" else f"{count:.1f} {unit}"
        count /= 1024
    return f"{count:.1f} TiB"


def note_new_class(name: str) -> None:
    """A claim's class is immutable, so applying the old manifest would fail."""
    echo(f"note: if you create this claim from a manifest, set its storageClassName to {name} there too", err=True)
