"""Removal of this host from its cluster: drain its pods, delete its Node and remove its master.

Each role's keys are deleted last, so an interrupted run can be resumed.
"""

from __future__ import annotations

import contextlib
import os
from pathlib import Path
from shlex import quote

import trio

from orchestr8 import config
from orchestr8.api.machinery.conditions import document_is_ready
from orchestr8.cli.access.local_master import local_master_settings
from orchestr8.cli.hosts.local import access, sudo_user, units
from orchestr8.cli.hosts.nodes import node_control
from orchestr8.cli.hosts.nodes.drains import drain_for_removal
from orchestr8.cli.objects.change.data_loss import announce_node_data, hostname_of
from orchestr8.cli.output import printing
from orchestr8.cli.output.failures import Failure
from orchestr8.cli.output.printing import format_count
from orchestr8.cli.output.wrapping import echo
from orchestr8.cli.transport.cluster import Cluster, ResourceRef
from orchestr8.config import MasterSettings, WorkerSettings
from orchestr8.errors import Forbidden, NotFound, Orchestr8Error, Unavailable
from orchestr8.master.state.lock import exclusive_state
from orchestr8.pki import files, kubeconfig_file
from orchestr8.util.settings_sources import read_file
from orchestr8.util.trees import remove_tree
from orchestr8.worker import lifecycle, removal
from orchestr8.worker.agent.images import garbage_collection

_CLAIMS = "volumes"
_KEPT = (_CLAIMS, "seccomp", garbage_collection.FILE)  # user data, and the list of images that `uninstall` may remove
_GENERATED_DROP_INS = ("10-join.toml", "20-init.toml", "20-restore.toml", "20-masters.toml")


def own_roles() -> tuple[MasterSettings | None, WorkerSettings | None]:
    """Return the settings of each role in which this host has joined a cluster. Raises ConfigError."""
    master, worker = local_master_settings(None, None), config.load_worker()
    is_master = files.load_authority(Path(master.master.data_dir) / "pki") is not None
    is_worker = files.load_identity(Path(worker.worker.data_dir) / "pki") is not None
    return master if is_master else None, worker if is_worker else None


def is_whole_cluster(master: MasterSettings | None, worker: WorkerSettings | None) -> bool:
    """Return whether this is the cluster's only host. Raises Unavailable."""
    if master is None:
        return False
    if (Path(master.master.data_dir) / config.UP_FILE).exists():
        return True
    with access.as_administrator(master) as cluster:
        status = cluster.api.get("/orchestr8/v1/status")
    own_nodes = [worker.worker.name] if worker else []
    return len(status["masters"]) == 1 and all(each["name"] in own_nodes for each in status["nodes"])


def leave(master: MasterSettings | None, worker: WorkerSettings | None, *, force: bool, seconds: float) -> None:
    """Leave the cluster in these roles. Raises Failure and API errors; data loss is detected before any change."""
    if worker is not None and not force:
        _require_no_claims(worker)
    if master is not None:
        with access.as_administrator(master) as cluster:
            is_member = _connect_to_other_masters(cluster, master.master.name)
            if worker is not None:
                _leave_as_worker(cluster, worker, force, seconds)
            _leave_as_master(cluster, master, is_member=is_member)
    elif worker is not None:
        with access.as_node(worker) as cluster:
            _leave_as_worker(cluster, worker, force, seconds)


def announce_own_data(settings: WorkerSettings, fate: str) -> None:
    """Name the volumes on this host, with their last backups if this host is a master and can look them up."""
    directory = Path(settings.worker.data_dir) / _CLAIMS
    if trashed := len(list(directory.glob(".trash/[!.]*"))):
        echo(f"note: the trash of deleted volume data ({format_count(trashed, 'item')}) {fate}", err=True)
    if not (names := _volume_names(directory)):
        return
    echo(f"note: the data in {directory} ({', '.join(names)}) {fate}", err=True)
    with contextlib.suppress(Orchestr8Error, Failure, OSError):
        if (master := own_roles()[0]) is not None:
            with access.as_administrator(master) as cluster:
                node = cluster.get(ResourceRef(cluster.find("nodes"), settings.worker.name))
                announce_node_data(cluster, hostname_of(node), fate)
                return
    echo("note: this host cannot tell whether backups exist; on a master: orchestr8 volume list", err=True)


def _volume_names(directory: Path) -> list[str]:
    return sorted(each.name for each in directory.glob("[!.]*") if each.is_dir())


def _require_no_claims(settings: WorkerSettings) -> None:
    directory = Path(settings.worker.data_dir) / _CLAIMS
    if _volume_names(directory):
        hint = "move them first, from a master (orchestr8 volume move --help), or abandon them with --force"
        raise Failure(f"node {settings.worker.name} stores the data of volume claims in {directory}", hint, 4)


def _connect_to_other_masters(cluster: Cluster, name: str) -> bool:
    """Connect to the other masters and return whether this one is still a member.

    Raises Failure if it is the last master or is needed for the quorum.
    """
    others = [each for each in node_control.list_masters(cluster) if each["name"] != name]
    if all(each["role"] == "learner" for each in others):
        hint = "add another master first; to destroy the cluster: orchestr8 uninstall --all --force"
        raise Failure(f"{name} is the only master", hint, 4)
    cluster.use_masters(sorted(others, key=lambda each: not each["connected"]))
    masters = node_control.list_masters(cluster)
    voters = [each for each in masters if each["role"] != "learner" and each["name"] != name]
    absent = [each["name"] for each in voters if not each["connected"]]
    if 2 * len(absent) >= len(voters):
        raise Failure(f"without {name} the masters would have no quorum", f"first bring back {', '.join(absent)}", 4)
    return any(each["name"] == name for each in masters)


def _leave_as_worker(cluster: Cluster, settings: WorkerSettings, force: bool, seconds: float) -> None:
    name, directory = settings.worker.name, Path(settings.worker.data_dir)
    try:
        _drain(cluster, settings, force, seconds)
    except (Unavailable, Forbidden) as error:
        raise type(error)(f"{error.message}; on a master instead: orchestr8 node remove {quote(name)}") from error
    stop_worker(settings, with_pods=True)
    leftovers = removal.podman_leftovers(settings)
    removal.remove_from_podman(removal.PodmanLeftovers(leftovers.pods, []))
    trio.run(removal.leave_cluster, settings)
    echo(f"node {name} has left the cluster")
    remove_worker_from_kernel(settings)
    for path in sorted(directory.iterdir(), key=lambda path: path.name == "pki"):
        if path.name not in _KEPT:
            remove_tree(path)
    remove_tree(Path(settings.worker.run_dir))
    _remove_settings("worker")


def _drain(cluster: Cluster, settings: WorkerSettings, force: bool, seconds: float) -> None:
    """Evict the node's pods, unless no worker is running to terminate them."""
    name = settings.worker.name
    try:
        node = cluster.api.get(f"/api/v1/nodes/{name}")
    except NotFound:
        return
    if not (document_is_ready(node) and lifecycle.running_pid(Path(settings.worker.run_dir))):
        return
    drain_for_removal(cluster, name, seconds, force=force, by_node=True)


def stop_worker(settings: WorkerSettings, *, with_pods: bool) -> None:
    """Stop and disable the worker. Raises Failure if it is running outside systemd."""
    run_dir = Path(settings.worker.run_dir)
    if with_pods and lifecycle.running_pid(run_dir):
        lifecycle.mark_shutdown(run_dir)  # the worker then stops its pods gracefully first
    units.disable("worker")
    if pid := lifecycle.running_pid(run_dir):
        raise Failure(f"orchestr8 is still running on this host (process {pid})", f"stop it first: kill {pid}", 4)


def remove_worker_from_kernel(settings: WorkerSettings) -> None:
    """Remove a stopped worker's network, mounts, cgroups, AppArmor profile, registry settings and build caches."""
    trio.run(removal.remove_network, settings)
    removal.unmount(settings)
    removal.remove_confinement()
    removal.forget_registries()
    removal.remove_build_caches(settings)


def _leave_as_master(cluster: Cluster, settings: MasterSettings, *, is_member: bool) -> None:
    name, directory = settings.master.name, Path(settings.master.data_dir)
    if is_member:
        printing.print_warnings(node_control.remove_master(cluster, name).get("warnings") or ())
    echo(f"master {name} has left the cluster")
    units.disable("master")
    with exclusive_state(directory):
        remove_admin_context(directory)
        remove_tree(directory)
    _remove_settings("master")


def _remove_settings(role: str) -> None:
    """Remove the settings that tie the role to a cluster, and keep those that the administrator wrote."""
    for name in _GENERATED_DROP_INS:
        (config.CONFIG_DIR / f"{role}.d" / name).unlink(missing_ok=True)
    file = config.CONFIG_DIR / f"{role}.toml"
    sections = read_file(file) if file.exists() else {}
    if sections.keys() == {"master", "members"} and sections["master"].keys() <= {"name", "address", "data_dir"}:
        file.unlink()
    elif "members" in sections:
        echo(f"not removed: [members] in {file}; delete it before this host joins as a master again")


def remove_admin_context(master_dir: Path) -> None:
    """Remove the administrator's kubeconfig context for the cluster in this state directory."""
    try:
        authority = files.load_authority(master_dir / "pki")
    except Orchestr8Error:
        return
    if authority is None:
        return
    _remove_context(
        kubeconfig_file.default_path(os.environ.get("KUBECONFIG", ""), Path.home()), authority.certificate_pem
    )
    with contextlib.suppress(OSError), sudo_user.acting_as_sudo_user() as path:
        if path is not None:
            _remove_context(path, authority.certificate_pem)


def _remove_context(path: Path, ca_pem: bytes) -> None:
    existed = path.exists()
    try:
        context = kubeconfig_file.remove_cluster(path, ca_pem)
    except Orchestr8Error:  # the file is not a kubeconfig, so it has no context of ours
        return
    if context:
        echo(f"not removed: context {context} in {path}; to remove it: kubectl config delete-context {quote(context)}")
    elif existed and not path.exists():
        echo(f"removed {path}")
        with contextlib.suppress(OSError):  # the directory is not empty
            path.parent.rmdir()
