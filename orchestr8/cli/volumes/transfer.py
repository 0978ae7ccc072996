"""The `volume restore` and `volume move` commands."""

from __future__ import annotations

import json
from collections.abc import Iterator
from pathlib import Path

import click

from orchestr8.cli.cluster import Cluster, with_cluster
from orchestr8.cli.display import output
from orchestr8.cli.failures import Failure
from orchestr8.cli.verbs.completion import complete_names
from orchestr8.cli.volumes.common import claim_path, format_size, run_with_progress
from orchestr8.client.failures import from_status
from orchestr8.errors import Unavailable

_CHUNK_BYTES = 256 * 1024


@click.command()
@click.argument("claim", metavar="CLAIM", shell_complete=complete_names("persistentvolumeclaims"))
@click.argument("file", metavar="FILE", type=click.Path(path_type=Path, exists=True, dir_okay=False))
@click.option("--yes", is_flag=True, help="Do not ask for confirmation.")
@with_cluster
def restore(cluster: Cluster, claim: str, file: Path, yes: bool) -> None:
    """Replace a claim's data with a file from `volume backup`.

    The claim's pods must be stopped. The restore is atomic: nothing changes until the whole archive has arrived with
    the correct checksum.
    """
    from orchestr8.cli.transport.websocket import STATUS, STDIN, Channels
    from orchestr8.worker.agent.host.volumes.archive import ArchiveCheck

    check = ArchiveCheck()
    for chunk in _read_chunks(file):
        check.feed(chunk)
    if problem := check.problem():
        raise Failure(f"{file}: {problem}", "use a file that was written by `orchestr8 volume backup`", 4)
    if not yes:
        click.confirm(
            f"This replaces the data of {claim} with the contents of {file}. The current data will be lost. Continue?",
            abort=True,
        )
    statuses: list[bytes] = []
    size, sent = file.stat().st_size, 0

    with Channels(cluster.api, claim_path(cluster, claim, "restore")) as channels, output.ProgressLine() as progress:

        def receive() -> None:
            statuses.extend(data for channel, data in channels.received() if channel == STATUS)

        for chunk in _read_chunks(file):
            if statuses:
                break
            channels.send(STDIN, chunk, receive)
            sent += len(chunk)
            progress.update(f"sending {format_size(sent)} of {format_size(size)}")
        if not statuses:
            channels.close_channel(STDIN)
        while not statuses and channels.open:
            receive()
    if not statuses:
        raise Unavailable("the master closed the connection: either all data was replaced or none, so check the volume")
    status = json.loads(statuses[0])
    if status.get("status") != "Success":
        raise from_status(status)
    click.echo(f"restored {claim} from {file}")


@click.command()
@click.argument("claim", metavar="CLAIM", shell_complete=complete_names("persistentvolumeclaims"))
@click.option("--to", "node", required=True, metavar="NODE", help="Node to move the data to.")
@with_cluster
def move(cluster: Cluster, claim: str, node: str) -> None:
    """Move a claim's data to another node.

    The claim's pods must be stopped, and they restart on the new node. If anything fails before the copy is complete,
    nothing changes.
    """
    result = run_with_progress(cluster, claim_path(cluster, claim, "move"), {"node": node}, "copied")
    click.echo(f"moved {claim} to {node}, {format_size(result['bytes'])}")


def _read_chunks(file: Path) -> Iterator[bytes]:
    with file.open("rb") as source:
        while chunk := source.read(_CHUNK_BYTES):
            yield chunk
