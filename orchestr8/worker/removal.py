"""Removes what a worker leaves when it is uninstalled for good: its node, network and mounts, and what Podman has of
it.

The worker's process has ended. Whoever calls this deletes the state directories afterwards, and must not reach what is
mounted in them: a pod's hostPath volume is the host's own folder, a share somebody else's.
"""

from __future__ import annotations

import contextlib
import json
import random
import subprocess
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import trio

from orchestr8.config import WorkerSettings
from orchestr8.errors import CorruptState, DeadlineExceeded, Orchestr8Error, Unavailable
from orchestr8.pki import certificates, files, tls_contexts
from orchestr8.pki.encryption_keys import EncryptionKeys
from orchestr8.rpc.connection import connect
from orchestr8.rpc.network import TlsNetwork
from orchestr8.worker.agent import assignments
from orchestr8.worker.agent.assignments import ASSIGNMENTS_FILE
from orchestr8.worker.agent.host.files import HostFiles
from orchestr8.worker.agent.host.volumes import kernel
from orchestr8.worker.agent.images import garbage_collection, pull_records
from orchestr8.worker.main import known_masters
from orchestr8.worker.network.kernel import KernelNetwork
from orchestr8.worker.runtime import apparmor, pod_groups
from orchestr8.worker.runtime.base import LABEL_POD_NAME, LABEL_POD_NAMESPACE, LABEL_POD_UID
from orchestr8.worker.runtime.image_store import RegistryTrust
from orchestr8.worker.runtime.log_folders import LogFolders
from orchestr8.worker.runtime.registry_files import RegistryFiles

_ASK_SECONDS = 5.0
_MACHINE_ID = trio.Path("/etc/machine-id")  # as the agent reads it
_OWN_IMAGES = "localhost/orchestr8-"  # the worker makes them itself


async def leave_cluster(settings: WorkerSettings) -> None:
    """Remove the node, so that its name is free, unless a new machine has it by now.

    Nothing is to do for a host that has not joined. Raises Unavailable when no master answers, and what the last one
    refuses with.
    """
    folder = Path(settings.worker.data_dir)
    identity = files.load_identity(folder / "pki")
    if identity is None:
        return
    machine_id = (await _MACHINE_ID.read_text()).strip() if await _MACHINE_ID.exists() else ""
    network = TlsNetwork(client=tls_contexts.rpc_client(identity.ca_pem, identity))
    failed: Orchestr8Error = Unavailable("no master is known")
    for address in known_masters(folder, settings.worker.masters):
        with trio.move_on_after(_ASK_SECONDS):
            try:
                async with connect(network, address) as connection:
                    await connection.call("node.leave", {"machine_id": machine_id})
                    return
            except Orchestr8Error as error:
                failed = error
                continue
        failed = DeadlineExceeded(f"{address} does not answer")
    raise failed


async def remove_network(settings: WorkerSettings) -> None:
    """Remove links, addresses, routes, rules and nft tables. Raises NetworkFailed."""
    state = Path(settings.worker.data_dir)
    pod_cidrs = await trio.to_thread.run_sync(_pod_cidrs, state)
    await KernelNetwork(state, settings.worker.wireguard_program).close(pod_cidrs)


def _pod_cidrs(state: Path) -> tuple[str, ...]:
    """Return the node's ranges of pod addresses as the worker knew them last."""
    identity = files.load_identity(state / "pki")
    if identity is None:
        return ()
    name = certificates.read(identity.certificate_pem).name.rpartition(":")[2]
    try:
        saved = HostFiles(state, state, EncryptionKeys(state / "pki", random.SystemRandom())).load(ASSIGNMENTS_FILE)
        node = assignments.load(saved).node(name) if saved else None
    except CorruptState:
        return ()
    return node.spec.pod_ranges if node is not None else ()


def unmount(settings: WorkerSettings) -> None:
    """Unmount everything that the worker mounted for pods. Raises OSError."""
    for folder in (Path(settings.worker.data_dir) / "pods", Path(settings.worker.run_dir)):
        for target in reversed(kernel.mounted_below(folder)):
            kernel.detach(target)


def mounted_by_others(settings: WorkerSettings, folders: tuple[Path, ...]) -> list[str]:
    """Return the places in these folders where the operator, not the worker, has mounted something."""
    own_folders = (Path(settings.worker.data_dir) / "pods", Path(settings.worker.run_dir))
    targets = [target for folder in folders for target in kernel.mounted_below(folder)]
    return [target for target in targets if not any(Path(target).is_relative_to(each) for each in own_folders)]


def remove_confinement() -> None:
    """Remove the pods' control groups and AppArmor profile, unless pods are left that still depend on them."""
    listing = ["podman", "pod", "ls", "--quiet", "--filter", f"label={LABEL_POD_UID}"]
    with contextlib.suppress(FileNotFoundError):
        pods = subprocess.run(listing, capture_output=True, check=False)
        if pods.returncode or pods.stdout.strip():
            return
    pod_groups.remove_all()
    apparmor.unload()


def forget_registries() -> None:
    """Remove from Podman's own folders what the ClusterSettings say of registries."""
    RegistryFiles().set(RegistryTrust())


@dataclass(frozen=True, slots=True)
class PodmanLeftovers:
    """Lists what the worker left to Podman. ``pods`` maps NAMESPACE/NAME to Podman's id. ``images`` has the names of
    those that this node pulled or made."""

    pods: dict[str, str]
    images: list[str]


def podman_leftovers(settings: WorkerSettings) -> PodmanLeftovers:
    """Return what is left to Podman. Call it while the state directory is there: it tells which images are ours.
    Without Podman there is nothing."""
    pods = {
        f"{pod['Labels'][LABEL_POD_NAMESPACE]}/{pod['Labels'][LABEL_POD_NAME]}": str(pod["Id"])
        for pod in _listed("pod", "ls", "--filter", f"label={LABEL_POD_UID}")
    }
    file = Path(settings.worker.data_dir) / garbage_collection.FILE
    pulled = pull_records.load(file.read_bytes() if file.is_file() else None).images.values()
    own_names = {name for entry in pulled for name in entry.names}
    present = {name for image in _listed("images") for name in image.get("Names") or ()}
    return PodmanLeftovers(pods, sorted(name for name in present if name in own_names or name.startswith(_OWN_IMAGES)))


def remove_from_podman(left: PodmanLeftovers) -> None:
    """Remove the pods at once with their logs, then the images that nobody else's container uses."""
    if left.pods:
        _podman("pod", "rm", "--force", "--time=0", *left.pods.values())
    logs = LogFolders()
    logs.remove_pods(logs.pod_uids())
    for image in left.images:
        _podman("rmi", image)


def _listed(*arguments: str) -> list[dict[str, Any]]:
    return json.loads(_podman(*arguments, "--format=json") or "[]") or []


def _podman(*arguments: str) -> str:
    try:
        return subprocess.run(["podman", *arguments], capture_output=True, text=True, check=False).stdout
    except FileNotFoundError:
        return ""
