"""Remove the systemd units, or everything of orchestr8 on this host, for `orchestr8 uninstall`.

Without --purge a later install continues where this one ended. Pods and images belong to Podman: they are listed, and
removed with --pods. A node whose pods still run stays in the cluster, because they would be started elsewhere as well.
"""

from __future__ import annotations

import sys
from pathlib import Path
from typing import TYPE_CHECKING

import click

from orchestr8.cli.cluster import reporting_errors
from orchestr8.cli.failures import Failure, failure, needs_root
from orchestr8.cli.host import units
from orchestr8.cli.output import format_count
from orchestr8.errors import Orchestr8Error
from orchestr8.release import tree, versions

if TYPE_CHECKING:
    from orchestr8.config import WorkerSettings
    from orchestr8.worker.removal import PodmanLeftovers

_FOLDERS = (Path("/var/lib/orchestr8"), Path("/etc/orchestr8"), Path("/run/orchestr8"))
_FROM_PACKAGE = Path("/usr/lib/orchestr8")
_DRAIN_SECONDS = 900.0


@click.command(
    epilog="""\b
Examples (as root):
  orchestr8 uninstall --all             leaves the cluster in order, then removes everything, this program too
  orchestr8 uninstall                   stops and removes the units; pods, state and settings stay
  orchestr8 uninstall --purge           and its node, network, state, settings and the user orchestr8, for good
  orchestr8 uninstall --purge --pods    and what Podman has of it: pods and their images
"""
)
@click.option("--all", "everything", is_flag=True, help="Leave the cluster; then --purge --pods, and the program.")
@click.option("--force", is_flag=True, help="With --all: move no pods, and leave the list of masters as it is.")
@click.option("--unit-dir", type=click.Path(path_type=Path), default=units.UNIT_DIR, show_default=True)
@click.option("--purge", is_flag=True, help="Also remove its node, network, state and settings.")
@click.option(
    "--pods", "with_pods", is_flag=True, help="With --purge: also remove its pods, and the images pulled for them."
)
@click.option("--yes", is_flag=True, help="Do not ask for confirmation.")
def uninstall(everything: bool, force: bool, unit_dir: Path, purge: bool, with_pods: bool, yes: bool) -> None:
    """Remove the systemd units, or everything of orchestr8 on this host."""
    if with_pods and not (purge or everything):
        raise click.UsageError("--pods goes with --purge")
    if force and not everything:
        raise click.UsageError("--force goes with --all")
    if not (purge or everything):
        _remove_units(unit_dir)
        remaining = [str(folder) for folder in _FOLDERS if folder.exists()] + (
            [f"the user {units.USER}"] if units.has_user() else []
        )
        click.echo(
            f"left: {', '.join(remaining) or 'nothing'}" + ("; remove them: uninstall --purge" if remaining else "")
        )
        click.echo("Pods run on. A later `orchestr8 install` goes on from here.")
        return
    needs_root("uninstall")
    with reporting_errors(of_api=False):
        settings = _settings()
        _refuse_mounted(settings)
        if not yes:
            click.confirm(
                "This deletes orchestr8's state on this host for good, with the data of claims. Continue?", abort=True
            )
        if everything and not force:
            _leave()
            settings = _settings()
        _purge(unit_dir, settings, with_pods or everything)
        if everything:
            _remove_program()
    if tree.running_tree() is None:
        if sys.prefix != sys.base_prefix:
            click.echo(f"left: this program; remove it: rm -r {sys.prefix}")
    elif not everything:
        click.echo("left: this program; remove it: orchestr8 uninstall --all")
    elif _FROM_PACKAGE.exists():
        click.echo("left: Debian's package; remove it: apt remove orchestr8")


def _leave() -> None:
    from orchestr8.cli.host import leaving

    try:
        master, worker = leaving.own_roles()
        if not leaving.is_whole_cluster(master, worker):
            leaving.leave(master, worker, force=True, seconds=_DRAIN_SECONDS)
    except Orchestr8Error as error:
        hint = "if its cluster is gone, or shall not be asked: orchestr8 uninstall --all --force"
        raise Failure(f"this host cannot leave: {error.message}", hint, failure(error).exit_code) from error


def _purge(unit_dir: Path, settings: WorkerSettings, with_pods: bool) -> None:
    """Remove everything, the worker first: the master that it has to ask may run on this host."""
    from orchestr8.cli import terminal_files
    from orchestr8.cli.host import leaving
    from orchestr8.worker import removal

    leaving.stop_worker(settings, with_pods=with_pods)
    leftovers = removal.podman_leftovers(settings)
    if with_pods:
        removal.remove_from_podman(leftovers)
        leftovers = removal.podman_leftovers(settings)
    _leave_cluster(settings, leftovers)
    _remove_units(unit_dir)
    if Path(settings.worker.data_dir).exists():
        leaving.remove_worker_from_kernel(settings)
    leaving.forget_kubeconfig(_FOLDERS[0] / "master")
    cache = Path.home() / ".cache" / "orchestr8"
    for folder in filter(
        Path.exists, (Path(settings.worker.data_dir), Path(settings.worker.run_dir), *_FOLDERS, cache)
    ):
        _remove(folder)
    if terminal_files.remove():
        click.echo("removed completion and manual pages")
    if units.has_user():
        units.call("userdel", units.USER)
        click.echo(f"removed the system user {units.USER}")
    _print_leftovers(leftovers)


def _remove_program() -> None:
    """Remove every version that came from a file. This program may be one of them: nothing can be imported after it."""
    if versions.COMMAND.is_symlink() and versions.COMMAND.readlink().is_relative_to(versions.FOLDER):
        _remove(versions.COMMAND)
    for folder in filter(Path.exists, (versions.FOLDER, versions.ROOT_CACHE)):
        _remove(folder)


def _leave_cluster(settings: WorkerSettings, leftovers: PodmanLeftovers) -> None:
    """Delete the node from the cluster, unless its pods still run.

    Only people know whether these may run elsewhere too.
    """
    import trio

    from orchestr8.worker import removal

    name = settings.worker.name
    if not name or not settings.worker.masters:
        return
    hint = f"from another host: orchestr8 delete node {name}"
    if leftovers.pods:
        click.echo(f"node {name} stays in the cluster, since pods of it run on; when they have ended, {hint}", err=True)
        return
    try:
        trio.run(removal.leave_cluster, settings)
        click.echo(f"node {name} has left the cluster")
    except Orchestr8Error as error:
        click.echo(f"no master removed node {name} ({error.message}); if the cluster lives on, {hint}", err=True)


def _settings() -> WorkerSettings:
    """Return the worker's settings, or the defaults if they are broken, so that they can still be removed."""
    from orchestr8.config import WorkerSettings, load_worker
    from orchestr8.errors import ConfigError

    try:
        return load_worker(None)
    except ConfigError as error:
        click.echo(f"warning: {error.message}; the default folders are used", err=True)
        return WorkerSettings()


def _refuse_mounted(settings: WorkerSettings) -> None:
    from orchestr8.worker import removal

    if places := removal.mounted_by_others(settings, (*_FOLDERS, Path(settings.worker.data_dir))):
        raise Failure(f"something is mounted at {places[0]}: its files would be deleted too", f"umount {places[0]}")


def _remove_units(unit_dir: Path) -> None:
    for path in units.remove_units(unit_dir):
        click.echo(f"removed {path}")


def _print_leftovers(leftovers: PodmanLeftovers) -> None:
    parts = [
        format_count(len(names), what)
        for names, what in ((leftovers.pods, "pod"), (leftovers.images, "image"))
        if names
    ]
    if parts:
        click.echo(f"left to Podman: {' and '.join(parts)}")
        for name in (*leftovers.pods, *leftovers.images):
            click.echo(f"  {name}")
    if leftovers.pods:
        click.echo("  the pods have lost network and volumes; remove them:")
        click.echo("  podman pod rm -f -t 0 $(podman pod ls -q --filter label=io.orchestr8.pod.uid)")
    if leftovers.images:
        click.echo("  remove images: podman rmi NAME")


def _remove(path: Path) -> None:
    from orchestr8.worker.disk import remove_tree

    try:
        remove_tree(path)
    except OSError as error:
        raise Failure(f"{path}: {error.strerror}", "run it as root") from error
    click.echo(f"removed {path}")
