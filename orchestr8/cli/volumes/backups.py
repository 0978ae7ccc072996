"""The `volume backup` command."""

from __future__ import annotations

from pathlib import Path

import click

from orchestr8.cli.cluster import Cluster, with_cluster
from orchestr8.cli.display import output
from orchestr8.cli.failures import Failure
from orchestr8.cli.verbs.completion import complete_names
from orchestr8.cli.volumes.common import IDLE_TIMEOUT_SECONDS, claim_path, format_size
from orchestr8.errors import Unavailable


@click.command()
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
                claim_path(cluster, claim, "backup"),
                accept="application/octet-stream",
                silent_seconds=IDLE_TIMEOUT_SECONDS,
            ):
                file.write(chunk)
                check.feed(chunk)
                length_bytes += len(chunk)
                progress.update(f"{format_size(length_bytes)} received")
        if problem := check.problem():
            raise Unavailable(f"the backup of {claim} is incomplete: {problem}")
        temporary.rename(path)
    finally:
        temporary.unlink(missing_ok=True)
    click.echo(f"wrote {path}, {format_size(length_bytes)}")
