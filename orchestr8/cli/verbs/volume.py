"""The `volume` command, which lists, backs up, restores and moves the data of persistent volume claims."""

from __future__ import annotations

import json
from collections.abc import Iterator
from pathlib import Path
from typing import Any
from urllib.parse import quote

import click

from orchestr8.cli.cluster import Cluster, split_lines, with_cluster
from orchestr8.cli.display import output
from orchestr8.cli.failures import Failure
from orchestr8.cli.verbs.completion import complete_names
from orchestr8.client.failures import from_status
from orchestr8.errors import Unavailable

_PATH = "/orchestr8/v1/volumes"
_CHUNK_BYTES = 256 * 1024
_IDLE_TIMEOUT_SECONDS = 120.0


@click.group(
    epilog="""\b
Examples:
  orchestr8 volume list                        # Show each volume's node, size and pods
  orchestr8 volume backup data-db-0 -o db.tar  # Save a claim's data to a tar file
  orchestr8 scale statefulset/db --replicas=0  # Stop its pods before a restore or move
  orchestr8 volume restore data-db-0 db.tar    # Replace the data with the file's contents
  orchestr8 volume move data-db-0 --to w2      # Move the data, and its pods, to another node
"""
)
def volume() -> None:
    """List, back up, restore and move persistent volumes."""


@volume.command("list")
@click.option("-o", "--output", "output_format", type=click.Choice(("json", "yaml")), help="Output format.")
@with_cluster
def list_(cluster: Cluster, output_format: str | None) -> None:
    """List all volumes and the free disk space on each node.

    USED is measured when you run the command. It is "?" if the node is unreachable or the storage is not local.
    """
    response = json.loads(b"".join(cluster.api.stream(_PATH, silent_seconds=_IDLE_TIMEOUT_SECONDS)))
    if output_format:
        output.show_object(response, output_format)
        return
    rows = [[*_row(entry)] for entry in response["volumes"]]
    if rows:
        titles = ["Namespace", "Claim", "Node", "Size", "Used", "Status", "Class", "Policy", "Pods", "Volume"]
        output.TextTable(titles).show(sorted(rows))
    else:
        click.echo("No volumes found. A claim gets its volume when its first pod is scheduled.", err=True)
    nodes = [
        [node["node"], _size(node["diskBytes"]), _size(node["promisedBytes"]), _size(_free_bytes(node))]
        for node in response["nodes"]
    ]
    if nodes:
        click.echo()
        output.TextTable(["Node", "Disk", "Promised", "Free"]).show(nodes)
    output.print_warnings(
        f"node {node['node']}: {node['problem']}" for node in response["nodes"] if node.get("problem")
    )
    output.print_warnings(
        f"node {node['node']} has an orphaned volume directory for {name} ({_size(used)})"
        for node in response["nodes"]
        for name, used in node.get("strays", {}).items()
    )


@volume.command()
@click.argument("claim", metavar="CLAIM", shell_complete=complete_names("persistentvolumeclaims"))
@click.option("-o", "--output", "where", type=click.Path(path_type=Path), help="File to write; default: CLAIM.tar.")
@with_cluster
def backup(cluster: Cluster, claim: str, where: Path | None) -> None:
    """Save a claim's data to a tar file with a checksum.

    Pods can keep running, but their files are then copied one at a time. For a consistent snapshot, stop the pods or
    have the application write a dump.
    """
    from orchestr8.worker.agent.host.volumes.archive import ArchiveCheck

    path = where or Path(f"{claim}.tar")
    if path.exists():
        raise Failure(f"{path} already exists", "choose another file with -o", 4)
    temporary = path.with_name(f".{path.name}.new")
    check, length_bytes = ArchiveCheck(), 0
    try:
        with temporary.open("wb") as file, output.ProgressLine() as progress:
            temporary.chmod(0o600)
            for chunk in cluster.api.stream(
                _claim_path(cluster, claim, "backup"),
                accept="application/octet-stream",
                silent_seconds=_IDLE_TIMEOUT_SECONDS,
            ):
                file.write(chunk)
                check.feed(chunk)
                length_bytes += len(chunk)
                progress.update(f"{_size(length_bytes)} received")
        if problem := check.problem():
            raise Unavailable(f"the backup of {claim} is incomplete: {problem}")
        temporary.rename(path)
    finally:
        temporary.unlink(missing_ok=True)
    click.echo(f"wrote {path}, {_size(length_bytes)}")


@volume.command()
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

    with Channels(cluster.api, _claim_path(cluster, claim, "restore")) as channels, output.ProgressLine() as progress:

        def receive() -> None:
            statuses.extend(data for channel, data in channels.received() if channel == STATUS)

        for chunk in _read_chunks(file):
            if statuses:
                break
            channels.send(STDIN, chunk, receive)
            sent += len(chunk)
            progress.update(f"sending {_size(sent)} of {_size(size)}")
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


@volume.command()
@click.argument("claim", metavar="CLAIM", shell_complete=complete_names("persistentvolumeclaims"))
@click.option("--to", "node", required=True, metavar="NODE", help="Node to move the data to.")
@with_cluster
def move(cluster: Cluster, claim: str, node: str) -> None:
    """Move a claim's data to another node.

    The claim's pods must be stopped, and they restart on the new node. If anything fails before the copy is complete,
    nothing changes.
    """
    result = _run_move(cluster, _claim_path(cluster, claim, "move"), node)
    click.echo(f"moved {claim} to {node}, {_size(result['bytes'])}")


def _run_move(cluster: Cluster, path: str, node: str) -> Any:
    with output.ProgressLine() as progress:
        chunks = cluster.api.stream(path, silent_seconds=_IDLE_TIMEOUT_SECONDS, method="POST", body={"node": node})
        for line in split_lines(chunks):
            message = json.loads(line)
            if "result" in message:
                return message["result"]
            if "error" in message:
                raise from_status(message["error"])
            progress.update(f"{_size(message['bytes'])} copied")
    raise Unavailable(f"{cluster.api.server} closed the connection during the move: see `orchestr8 volume list`")


def _claim_path(cluster: Cluster, claim: str, verb: str) -> str:
    kind, _, name = claim.rpartition("/")
    if kind not in ("", "pvc", "persistentvolumeclaim", "persistentvolumeclaims"):
        raise Failure(f"{kind} is not a PersistentVolumeClaim", "list the claims with `orchestr8 get pvc`", 4)
    return f"{_PATH}/{quote(cluster.namespace)}/{quote(name)}/{verb}"


def _read_chunks(file: Path) -> Iterator[bytes]:
    with file.open("rb") as source:
        while chunk := source.read(_CHUNK_BYTES):
            yield chunk


def _row(entry: dict[str, Any]) -> Iterator[str]:
    used = entry.get("usedBytes")
    yield entry["namespace"] or "-"
    yield entry["claim"] or "-"
    yield entry["node"] or "-"
    yield _size(entry["capacityBytes"])
    yield "?" if used is None else _size(used) + ("!" if used > entry["capacityBytes"] else "")
    yield entry["phase"] + (f" ({entry['note']})" if entry.get("note") else "")
    yield entry["storageClass"] or "-"
    yield entry["policy"]
    yield ",".join(entry["pods"]) or "-"
    yield entry["volume"]


def _free_bytes(node: dict[str, Any]) -> int:
    return max(int(node["diskBytes"]) - int(node["promisedBytes"]), 0)


def _size(count: float) -> str:
    for unit in ("B", "KiB", "MiB", "GiB"):
        if count < 1024:
            return f"{count:.0f} {unit}" if count >= 10 or unit == "B" else f"{count:.1f} {unit}"
        count /= 1024
    return f"{count:.1f} TiB"
