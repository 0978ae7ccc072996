"""The `secrets` command, which rotates the keys for encryption at rest."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

import click

from orchestr8.cli.options.cluster import with_cluster
from orchestr8.cli.output import printing
from orchestr8.cli.output.failures import CHECK_FAILED, TIMED_OUT, Failure
from orchestr8.cli.output.wrapping import echo
from orchestr8.cli.transport.cluster import Cluster, duration_seconds
from orchestr8.cli.transport.http import MERGE

SETTINGS = "/apis/orchestr8.io/v1/clustersettings/cluster"  # a rotation is requested by patching this object
_POLL_SECONDS = 0.5


@click.group(
    epilog="""\b
Examples:
  orchestr8 secrets rotate-key  # Rotate the key on every host, without downtime
"""
)
def secrets() -> None:
    """Rotate the keys that encrypt cluster state on disk."""


@secrets.command("rotate-key")
@click.option("--timeout", default="10m", show_default=True, metavar="TIME", help="How long to wait.")
@click.option("--wait/--no-wait", default=True, show_default=True, help="Wait until no master needs the old key.")
@with_cluster
def rotate_key(cluster: Cluster, timeout: str, wait: bool) -> None:
    """Rotate the encryption key on every host.

    Each host creates a new key, re-encrypts its files and deletes the old key.
    """
    wait_seconds = duration_seconds(timeout)
    encryption = _encryption(cluster)
    reached = encryption["masters"].values()
    if min(reached) < encryption["keyGeneration"]:
        raise Failure(f"the previous rotation is not complete: {encryption['line']}", "orchestr8 status", CHECK_FAILED)
    generation = max(encryption["keyGeneration"], *reached) + 1  # a restored backup may have an older generation
    body = {"spec": {"security": {"encryptionKeyGeneration": generation}}}
    cluster.api.request("PATCH", SETTINGS, body, content_type=MERGE)
    if wait:
        wait_rotated(cluster, wait_seconds, lambda status: _masters_behind(status, generation), "orchestr8 status")
        echo(f"all masters now encrypt their state with key {generation}")
    else:
        echo(f"key {generation} was requested: check the progress with `orchestr8 status`")


def _masters_behind(status: dict[str, Any], generation: int) -> str:
    reached = (status.get("encryption") or {}).get("masters", {})
    behind = [each["name"] for each in status["masters"] if reached.get(each["name"], 0) < generation]
    return f"waiting for {', '.join(behind)} to switch to key {generation}" if behind else ""


def _encryption(cluster: Cluster) -> dict[str, Any]:
    encryption: dict[str, Any] | None = cluster.api.get("/orchestr8/v1/status").get("encryption")
    if encryption is None:
        raise Failure(
            f"{cluster.api.server} did not report its encryption status, because it is busy",
            "try again",
        )
    return encryption


def wait_rotated(cluster: Cluster, wait_seconds: float, remaining: Callable[[dict[str, Any]], str], hint: str) -> None:
    """Wait until no host uses the old keys. Raises Failure after ``wait_seconds``; the rotation continues.

    ``remaining`` takes the cluster status and describes the pending hosts, or returns "" if there are none. ``hint`` is
    a command that shows more detail.
    """
    deadline = cluster.clock.monotonic_seconds() + wait_seconds
    with printing.ProgressLine() as progress:
        while behind := remaining(cluster.api.get("/orchestr8/v1/status")):
            progress.update(behind)
            if cluster.clock.monotonic_seconds() > deadline:
                raise Failure(f"{behind}; the rotation continues in the background", hint, TIMED_OUT)
            cluster.clock.sleep(_POLL_SECONDS)
