"""The `uninstall` command, which removes the systemd units or all of orchestr8 from this host.

Without --purge, a later install continues with the existing state. Pods and images belong to Podman, so they are only
listed unless --pods is given. A node whose pods are still running stays in the cluster, because those pods would
otherwise be started elsewhere too.
"""

from __future__ import annotations

import sys
from pathlib import Path
from shlex import quote
from typing import TYPE_CHECKING

import click

from orchestr8.cli.hosts.local import units
from orchestr8.cli.options.arguments import yes_option
from orchestr8.cli.output.failures import Failure, failure, reporting_errors, require_root
from orchestr8.cli.output.printing import format_count
from orchestr8.cli.output.wrapping import confirm, echo
from orchestr8.errors import Orchestr8Error
from orchestr8.release import tree, versions
from orchestr8.util.linux import require_linux

if TYPE_CHECKING:
    from orchestr8.config import WorkerSettings
    from orchestr8.worker.removal import PodmanLeftovers

_DIRECTORIES = (Path("/var/lib/orchestr8"), Path("/etc/orchestr8"), Path("/run/orchestr8"))
_FROM_PACKAGE = Path("/usr/lib/orchestr8")
_DRAIN_SECONDS = 900.0


@click.command(
    epilog="""\b
Examples (as root):
  orchestr8 uninstall --all           # Leave the cluster and remove everything, including the binary
  orchestr8 uninstall                 # Remove the units; keep pods, state and settings
  orchestr8 uninstall --purge         # Also delete the node, network, state, settings and system user
  orchestr8 uninstall --purge --pods  # Also delete the pods and their images
"""
)
@click.option("--all", "everything", is_flag=True, help="Leave the cluster, do --purge --pods, and remove the binary.")
@click.option("--force", is_flag=True, help="With --all, skip the drain and do not update the list of masters.")
@click.option("--unit-dir", type=click.Path(path_type=Path), default=units.UNIT_DIR, show_default=True)
@click.option("--purge", is_flag=True, help="Also delete the node, network, firewall rules, state and settings.")
@click.option(
    "--pods", "with_pods", is_flag=True, help="With --purge, also delete the pods and the images pulled for them."
)
@yes_option
def uninstall(everything: bool, force: bool, unit_dir: Path, purge: bool, with_pods: bool, yes: bool) -> None:
    """Remove the systemd units, or all of orchestr8, from this host."""
    with reporting_errors(api_hints=False):
        require_linux()
    if with_pods and not (purge or everything):
        raise click.UsageError("--pods requires --purge")
    if force and not everything:
        raise click.UsageError("--force requires --all")
    if not (purge or everything):
        _remove_units(unit_dir)
        remaining = [str(directory) for directory in _DIRECTORIES if directory.exists()] + (
            [f"the user {units.USER}"] if units.has_user() else []
        )
        echo(
            f"not removed: {', '.join(remaining) or 'nothing'}"
            + ("; to remove them: uninstall --purge" if remaining else "")
        )
        echo("Pods keep running. A later `orchestr8 install` reuses the existing state.")
        return
    require_root("uninstall")
    with reporting_errors(api_hints=False):
        settings = _settings()
        _require_no_mounts(settings)
        _announce_data_loss(settings)
        if not yes:
            confirm("This permanently deletes orchestr8's state on this host, including volume data. Continue?")
        if everything and not force:
            _leave()
            settings = _settings()
        _purge(unit_dir, settings, with_pods or everything)
        if everything:
            _remove_program()
    if tree.running_tree() is None:
        if sys.prefix != sys.base_prefix:
            echo(f"not removed: this program; to remove it: rm -r {quote(sys.prefix)}")
    elif not everything:
        echo("not removed: this program; to remove it: orchestr8 uninstall --all")
    elif _FROM_PACKAGE.exists():
        echo("not removed: Debian's package; to remove it: apt remove orchestr8")


def _announce_data_loss(settings: WorkerSettings) -> None:
    from orchestr8.cli.hosts.setup import leaving

    leaving.announce_own_data(settings, "will be deleted PERMANENTLY")


def _leave() -> None:
    from orchestr8.cli.hosts.setup import leaving

    try:
        master, worker = leaving.own_roles()
        if not leaving.is_whole_cluster(master, worker):
            leaving.leave(master, worker, force=True, seconds=_DRAIN_SECONDS)
    except Orchestr8Error as error:
        hint = "if the cluster no longer exists or should not be contacted: orchestr8 uninstall --all --force"
        raise Failure(f"this host cannot leave its cluster: {error.message}", hint, failure(error).exit_code) from error


def _purge(unit_dir: Path, settings: WorkerSettings, with_pods: bool) -> None:
    """Remove everything. The worker is removed first, because it needs a master, which may be on this host."""
    from orchestr8.cli.hosts.firewall.ports import close_ports
    from orchestr8.cli.hosts.setup import leaving
    from orchestr8.cli.hosts.shell import installed_files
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
        removal.remove_disks(settings)
    else:  # an earlier --purge keeps the cgroups for the pods that it leaves running
        removal.remove_confinement()
    close_ports()
    leaving.remove_admin_context(_DIRECTORIES[0] / "master")
    cache = Path.home() / ".cache" / "orchestr8"
    for directory in filter(
        Path.exists, (Path(settings.worker.data_dir), Path(settings.worker.run_dir), *_DIRECTORIES, cache)
    ):
        _remove(directory)
    if installed_files.remove():
        echo("removed completion and manual pages")
    if units.has_user():
        units.call("userdel", units.USER)
        echo(f"removed the system user {units.USER}")
    _print_leftovers(leftovers)


def _remove_program() -> None:
    """Remove all installed binaries. They may include the running one, so nothing can be imported afterwards."""
    if versions.SUDO_COMMAND.is_symlink() and versions.SUDO_COMMAND.readlink() == versions.COMMAND:
        _remove(versions.SUDO_COMMAND)
    if versions.COMMAND.is_symlink() and versions.COMMAND.readlink().is_relative_to(versions.DIRECTORY):
        _remove(versions.COMMAND)
    for directory in filter(Path.exists, (versions.DIRECTORY, versions.ROOT_CACHE)):
        _remove(directory)


def _leave_cluster(settings: WorkerSettings, leftovers: PodmanLeftovers) -> None:
    """Delete the Node, unless its pods are still running.

    Only the user can decide whether those pods may also be started elsewhere.
    """
    import trio

    from orchestr8.worker import removal

    name = settings.worker.name
    if not name or not settings.worker.masters:
        return
    hint = f"from another host: orchestr8 delete node {quote(name)}"
    if leftovers.pods:
        echo(f"node {name} stays in the cluster because its pods are still running; once they stop, {hint}", err=True)
        return
    try:
        trio.run(removal.leave_cluster, settings)
        echo(f"node {name} has left the cluster")
    except Orchestr8Error as error:
        echo(f"could not remove node {name} ({error.message}); if the cluster still exists, {hint}", err=True)


def _settings() -> WorkerSettings:
    """Return the worker's settings, or the defaults if they are invalid, so that uninstalling still works."""
    from orchestr8.config import WorkerSettings, load_worker
    from orchestr8.errors import ConfigError

    try:
        return load_worker(None)
    except ConfigError as error:
        echo(f"warning: {error.message}; using the default directories", err=True)
        return WorkerSettings()


def _require_no_mounts(settings: WorkerSettings) -> None:
    from orchestr8.worker import removal

    if mounts := removal.mounted_by_others(settings, (*_DIRECTORIES, Path(settings.worker.data_dir))):
        raise Failure(f"{mounts[0]} is a mount point, and its files would be deleted too", f"umount {mounts[0]}")


def _remove_units(unit_dir: Path) -> None:
    for path in units.remove_units(unit_dir):
        echo(f"removed {path}")


def _print_leftovers(leftovers: PodmanLeftovers) -> None:
    parts = [
        format_count(len(names), what)
        for names, what in ((leftovers.pods, "pod"), (leftovers.images, "image"))
        if names
    ]
    if parts:
        echo(f"left in Podman: {' and '.join(parts)}")
        for name in (*leftovers.pods, *leftovers.images):
            echo(f"  {name}")
    if leftovers.pods:
        echo("  these pods have lost their network and volumes; to remove them:")
        echo("  podman pod rm -f -t 0 $(podman pod ls -q --filter label=io.orchestr8.pod.uid)")
    if leftovers.images:
        echo("  to remove an image: podman rmi NAME")


def _remove(path: Path) -> None:
    from orchestr8.util.trees import remove_tree

    try:
        remove_tree(path)
    except OSError as error:
        raise Failure(f"{path}: {error.strerror}", "run it as root") from error
    echo(f"removed {path}")
