"""Helpers that the subcommands of `orchestr8 volume` share."""

from __future__ import annotations

from urllib.parse import quote

import click

from orchestr8.cli.options.completion import complete_names
from orchestr8.cli.output.failures import Failure
from orchestr8.cli.output.wrapping import echo
from orchestr8.cli.transport.cluster import Cluster

VOLUMES_PATH = "/orchestr8/v1/volumes"
IDLE_TIMEOUT_SECONDS = 120.0
CLAIM_ARGUMENT = click.argument("claim", metavar="CLAIM", shell_complete=complete_names("persistentvolumeclaims"))


def claim_path(cluster: Cluster, claim: str, verb: str) -> str:
    kind, _, name = claim.rpartition("/")
    if kind not in ("", "pvc", "persistentvolumeclaim", "persistentvolumeclaims"):
        raise Failure(f"{kind} is not a PersistentVolumeClaim", f"orchestr8 get pvc -n {cluster.namespace}", 4)
    return f"{VOLUMES_PATH}/{quote(cluster.namespace)}/{quote(name)}/{verb}"


def note_new_class(name: str) -> None:
    """A claim's class is immutable, so applying the old manifest would fail."""
    echo(f"note: if you create this claim from a manifest, set its storageClassName to {name} there too", err=True)
