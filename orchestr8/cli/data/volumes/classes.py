"""The `volume class` command."""

from __future__ import annotations

import re

import click

from orchestr8.api.storage.nas import NFS_PROVISIONER
from orchestr8.cli.data.volumes.common import VOLUMES_PATH
from orchestr8.cli.objects.operations.progress import run_with_progress
from orchestr8.cli.options.cluster import with_cluster
from orchestr8.cli.output import printing
from orchestr8.cli.output.wrapping import echo
from orchestr8.cli.transport.cluster import Cluster

_CLASSES_PATH = "/apis/storage.k8s.io/v1/storageclasses"
_EXPORT = re.compile(r"(?:\[(?P<ipv6>[^]]+)\]|(?P<host>[^:/]+)):(?P<path>/(?!/).*)")


@click.group("class")
def class_() -> None:
    """Add a storage class for a NAS.

    Use `orchestr8 get storageclasses` and `orchestr8 delete storageclass` to list and remove classes.
    """


@class_.command(
    epilog="""\b
Examples:
  orchestr8 volume class add nas --nfs 192.0.2.5:/export
"""
)
@click.argument("name")
@click.option("--nfs", "address", metavar="HOST:/PATH", required=True, help="The NFS export.")
@click.option("--mount-option", "options", metavar="OPTION", multiple=True, help="An NFS mount option; repeatable.")
@with_cluster
def add(cluster: Cluster, name: str, address: str, options: tuple[str, ...]) -> None:
    """Add a storage class on an NFS export.

    Each claim gets a directory there, and may be ReadWriteMany. The nodes test the export first.
    """
    if (match := _EXPORT.fullmatch(address.strip())) is None:
        raise click.BadParameter("write HOST:/PATH, such as nas.example.org:/export", param_hint="--nfs")
    export = {"server": (match["ipv6"] or match["host"]).lower(), "path": match["path"].rstrip("/") or "/"}
    storage_class = {
        "metadata": {"name": name},
        "provisioner": NFS_PROVISIONER,
        "parameters": export,
        "mountOptions": list(options),
        "allowVolumeExpansion": True,
    }
    cluster.api.request("POST", f"{_CLASSES_PATH}?dryRun=All", storage_class)
    result = run_with_progress(cluster, f"{VOLUMES_PATH}/check-export", {**export, "options": options}, "written")
    cluster.api.request("POST", _CLASSES_PATH, storage_class)
    printing.print_warnings(
        f"pods on node {node} cannot use the class: {why}" for node, why in result["failures"].items()
    )
    if result["squashesRoot"]:
        printing.print_warnings(
            ["the server maps root to another user, so backups and restores can fail: export with no_root_squash"]
        )
    echo(f"storageclass {name} created: use it in a claim with storageClassName: {name}")
