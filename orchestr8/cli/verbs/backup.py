"""Make, list, check, fetch and restore backups from any host with a kubeconfig, for `orchestr8 backup`.

Masters also make backups every day by themselves. A FILE that exists here is sent to the master that answers. Any other
word is the name of a backup on some master. "latest" is the newest of all, except for copies that a restore made.
"""

from __future__ import annotations

import datetime as dt
import json
import secrets
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import click

from orchestr8.cli import output
from orchestr8.cli.cluster import Cluster, split_lines, with_cluster, with_cluster_opener
from orchestr8.cli.failures import NOT_FOUND, Failure
from orchestr8.cli.files import read_text
from orchestr8.cli.hosts import MASTERS_PATH
from orchestr8.client.failures import from_status
from orchestr8.errors import Conflict, OutcomeUnknown, Unavailable

_PATH = "/orchestr8/v1/backups"
_PIECE_BYTES = 2 << 20
_SILENT_SECONDS = 60.0
_key_option = click.option(
    "--recovery-key-file",
    "key_text",
    type=read_text,
    metavar="FILE",
    help="File with the recovery key, if it is not the cluster's present one.",
)


@click.group(
    epilog="""\b
Examples:
  orchestr8 backup create                            now, besides the daily ones
  orchestr8 backup list
  orchestr8 backup verify latest                     read it to its end, change nothing
  orchestr8 backup get latest -o /mnt/usb/           fetch the file
  orchestr8 backup restore latest                    the cluster becomes what it was then
  orchestr8 backup restore ./orchestr8-20261124T023011Z-r4711.o8b
No cluster any more: orchestr8 master init --restore FILE --recovery-key-file KEY --address IP
"""
)
def backup() -> None:
    """Make, list, check, fetch and restore backups."""


@backup.command()
@click.option("--reason", default="by hand", show_default=True, help="Note that `backup list` shows.")
@with_cluster
def create(cluster: Cluster, reason: str) -> None:
    """Make a backup on the master that answers."""
    created = _run_operation(cluster, _PATH, {"reason": reason})
    click.echo(f"{created['name']} made, {_size(created['bytes'])}; on {created['header']['master']}")


@backup.command("list")
@click.option("-o", "--output", "output_format", type=click.Choice(("json", "yaml")), help="Output format.")
@with_cluster
def list_(cluster: Cluster, output_format: str | None) -> None:
    """List the backups of all masters."""
    answer = cluster.api.get(_PATH)
    if output_format:
        output.show_object(answer, output_format)
        return
    now = dt.datetime.now(dt.UTC)
    rows = [
        [entry["name"], master["master"], _size(entry["bytes"]), *_age_and_reason(entry, now)]
        for master in answer["masters"]
        for entry in master.get("entries", ())
    ]
    if rows:
        output.TextTable(["Name", "On", "Size", "Age", "Reason"]).show(sorted(rows, reverse=True))
    else:
        click.echo("There are no backups yet: make one with `orchestr8 backup create`.", err=True)
    output.print_warnings(master["problem"] for master in answer["masters"] if master.get("problem"))


@backup.command()
@click.argument("what", metavar="FILE|NAME|latest", default="latest")
@_key_option
@with_cluster_opener
def verify(choose: Any, what: str, key_text: str | None) -> None:
    """Check a backup by reading all of it. Nothing is changed.

    A FILE is checked on this host, without the cluster, with the key of --recovery-key-file or of this master.
    """
    from orchestr8.cli.cluster import reporting_errors

    with reporting_errors():
        file = _local_file(what)
        if file is not None:
            _show_verified(what, _verify_here(file, key_text))
            return
        cluster = choose()
        try:
            _turn_to_holder(cluster, what)
            _show_verified(what, _run_operation(cluster, f"{_PATH}/{what}/verify", _request_body(key_text)))
        finally:
            cluster.api.close()


@backup.command()
@click.argument("name", metavar="NAME|latest", default="latest")
@click.option(
    "-o", "--output", "where", type=click.Path(path_type=Path), default=Path(), help="File or folder to write to."
)
@with_cluster
def get(cluster: Cluster, name: str, where: Path) -> None:
    """Fetch a backup from the master that has it. It stays encrypted with the recovery key."""
    from orchestr8.backup import archive, folder

    def place(name: str) -> Path:
        path = where / name if where.is_dir() else where
        if path.exists():
            raise Failure(f"{path} exists", "choose another file with -o", 4)
        return path

    if name != folder.LATEST or not where.is_dir():
        place(name)  # checked before anything is fetched
    _turn_to_holder(cluster, name)
    temporary = (where if where.is_dir() else where.parent) / f".orchestr8-{secrets.token_hex(8)}.new"
    try:
        with temporary.open("wb") as file:
            temporary.chmod(0o600)
            for piece in cluster.api.stream(f"{_PATH}/{name}", accept="application/octet-stream"):
                file.write(piece)
        header = archive.check(temporary)
        path = place(folder.name_of(header) if name == folder.LATEST else name)
        temporary.rename(path)
    finally:
        temporary.unlink(missing_ok=True)
    click.echo(f"wrote {path}")


@backup.command()
@click.argument("what", metavar="FILE|NAME|latest")
@_key_option
@click.option("--yes", is_flag=True, help="Do not ask for confirmation.")
@with_cluster
def restore(cluster: Cluster, what: str, key_text: str | None, yes: bool) -> None:
    """Restore the whole cluster state from a backup.

    All masters change at once or not at all: a failure or ^C before that point changes nothing. The present state is
    backed up first. Pods that are in the backup and still run keep running. Pods created since then are stopped, and
    pods deleted since then are started again.
    """
    body = _request_body(key_text)
    file = _local_file(what)
    if file is not None:
        from orchestr8.backup import archive

        archive.check(file)  # checked here, before the file is sent and anybody is asked
    else:
        _turn_to_holder(cluster, what)
    if not yes:
        click.confirm(
            f"This replaces all objects of the cluster by those in {what}. Later changes are lost. Continue?",
            abort=True,
        )
    path = f"{_PATH}/{what}"
    if file is not None:
        path = _upload(cluster, file)
    try:
        done = _run_operation(cluster, f"{path}/restore", body)
    except Conflict as error:
        raise Failure(error.message, "nothing was changed", 4) from error
    click.echo(f"restored to {done['madeAt']}: {done['objects']} objects, revision {done['revision']}")
    click.echo(f"the previous state is in {done['before']}: orchestr8 backup restore {done['before']}", err=True)


def _turn_to_holder(cluster: Cluster, name: str) -> None:
    """Send what follows to the master that has this backup: each has only its own, and knows only its own latest."""
    from orchestr8.backup import folder

    masters = cluster.api.get(_PATH)["masters"]  # the one that answers is the first
    holders = {
        entry["name"]: master["master"]
        for master in reversed(masters)
        for entry in master.get("entries", ())
        if name != folder.LATEST or (entry.get("header") or {}).get("reason") != folder.BEFORE_RESTORE
    }
    if name == folder.LATEST:
        output.print_warnings(
            f"{each['problem']}: it may have a newer backup" for each in masters if each.get("problem")
        )
        name = max(holders, default=name)
    answering = masters[0]["master"]
    if (holder := holders.get(name, answering)) != answering:
        cluster.use_masters([each for each in cluster.api.get(MASTERS_PATH)["masters"] if each["name"] == holder])
        if (answering := cluster.api.get(_PATH)["masters"][0]["master"]) != holder:
            output.print_warnings([f"{name} is on {holder}, which cannot be reached from here: {answering} is asked"])


def _local_file(what: str) -> Path | None:
    """Return the file that is meant, None if the word is the name of a backup on a master."""
    if Path(what).is_file():
        return Path(what)
    if "/" in what or Path(what).exists():
        raise Failure(f"{what} is no file on this host", "orchestr8 backup list shows those of the masters", NOT_FOUND)
    return None


def _upload(cluster: Cluster, file: Path) -> str:
    """Send a backup to the master and return its path there. The master deletes it after the restore."""
    path = f"{_PATH}/uploads/{secrets.token_hex(16)}"
    size, offset = file.stat().st_size, 0
    with output.ProgressLine() as progress, file.open("rb") as source:
        while piece := source.read(_PIECE_BYTES):
            progress.update(f"sending {_size(offset)} of {_size(size)}")
            cluster.api.request("PUT", f"{path}?offset={offset}", piece, content_type="application/octet-stream")
            offset += len(piece)
    return path


def _run_operation(cluster: Cluster, path: str, body: dict[str, str]) -> Any:
    """Start a long operation, show its progress and return its result. Raises the error that the master reports."""
    doing, error = "", None
    with output.ProgressLine() as progress:
        try:
            for line in split_lines(_pieces(cluster, path, body)):
                message = json.loads(line)
                if "result" in message:
                    return message["result"]
                if "error" in message:
                    error = from_status(message["error"])
                    break
                if "step" in message:
                    step = message["step"]
                    doing = step["doing"]
                    progress.update(doing + (f" {step.get('done', 0)}/{step['of']}" if step.get("of") else ""))
            lost = f"{cluster.api.server} ended its answer in the middle"
        except Unavailable as cut:
            lost = cut.message
    if error is not None:
        raise error
    if doing == "swapping":
        raise OutcomeUnknown(f"{lost}, while the state was being swapped")
    raise Unavailable(f"{lost}; nothing was changed")


def _pieces(cluster: Cluster, path: str, body: dict[str, str]) -> Iterator[bytes]:
    return cluster.api.stream(path, silent_seconds=_SILENT_SECONDS, method="POST", body=body)


def _request_body(key_text: str | None) -> dict[str, str]:
    return {} if key_text is None else {"recoveryKey": key_text.strip()}


def _verify_here(file: Path, key_text: str | None) -> dict[str, Any]:
    from orchestr8 import config
    from orchestr8.backup import archive, recovery_keys

    given_keys = (recovery_keys.parse(key_text),) if key_text is not None else ()
    verified = archive.verify(file, given_keys + recovery_keys.load(config.STATE_DIR / "master" / "pki"))
    header = {
        "master": verified.header.master,
        "made_at": verified.header.made_at,
        "revision": verified.header.revision,
    }
    return {"header": header, "objects": verified.objects}


def _show_verified(what: str, verified: dict[str, Any]) -> None:
    header = verified["header"]
    click.echo(
        f"{what} is good: {verified['objects']} objects at revision {header['revision']},"
        f" of {header['made_at']} by {header['master']}"
    )


def _age_and_reason(entry: dict[str, Any], now: dt.datetime) -> list[str]:
    header = entry.get("header")
    if header is None:
        return ["?", entry.get("problem", "")]
    return [output.format_age((now - dt.datetime.fromisoformat(header["made_at"])).total_seconds()), header["reason"]]


def _size(count: int) -> str:
    return f"{count / 1024:.0f} KiB" if count < 1 << 20 else f"{count / (1 << 20):.1f} MiB"
