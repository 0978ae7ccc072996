"""Uninstalls a worker: removes its node, network and mounts, and its pods and images in Podman.

The worker process has already exited. The caller deletes the state directories afterwards, and must not descend into
anything mounted there: a hostPath volume or an NFS share holds data that is not ours.
"""

from __future__ import annotations

import contextlib
import json
import random
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import trio

from orchestr8.api.images.builds import BUILT_PREFIX
from orchestr8.config import WorkerSettings
from orchestr8.errors import CorruptState, DeadlineExceeded, Orchestr8Error, Unavailable
from orchestr8.pki import certificates, files, tls_contexts
from orchestr8.pki.encryption_keys import EncryptionKeys
from orchestr8.rpc.connection import connect
from orchestr8.rpc.methods.nodes import NODE_LEAVE, LeaveParams
from orchestr8.rpc.network import TlsNetwork
from orchestr8.util.programs import run_program
from orchestr8.worker.agent import assignments
from orchestr8.worker.agent.assignments import ASSIGNMENTS_FILE
from orchestr8.worker.agent.host.files import HostFiles
from orchestr8.worker.agent.host.volumes import kernel
from orchestr8.worker.agent.host.volumes.base import volume_failures
from orchestr8.worker.agent.host.volumes.disks.disk import DISK_PREFIX, is_replica, remove_generation
from orchestr8.worker.agent.host.volumes.drbd.copy import DiskCopy
from orchestr8.worker.agent.host.volumes.drbd.handler import FenceHandler
from orchestr8.worker.agent.images import garbage_collection, loaded_images, pull_records
from orchestr8.worker.agent.masters.link import known_masters
from orchestr8.worker.agent.node.builds.files import BuildFiles
from orchestr8.worker.agent.plugins.volume_links import remove_links
from orchestr8.worker.network.kernel import KernelNetwork
from orchestr8.worker.runtime import apparmor, pod_cgroups
from orchestr8.worker.runtime.base import LABEL_POD_NAME, LABEL_POD_NAMESPACE, LABEL_POD_UID
from orchestr8.worker.runtime.image_store import RegistryTrust
from orchestr8.worker.runtime.log_directories import LogDirectories
from orchestr8.worker.runtime.registry_files import RegistryFiles

_CALL_SECONDS = 5.0
_PODMAN_SECONDS = 1_800  # removing pods waits for their containers to stop
_MACHINE_ID = trio.Path("/etc/machine-id")  # the same file that the agent reads
_OWN_IMAGES = "localhost/orchestr8-"  # images that the worker builds itself


async def leave_cluster(settings: WorkerSettings) -> None:
    """Delete the node to free its name, unless a new machine has already taken it.

    Does nothing if the host has not joined. If no master succeeds, raises the last one's error.
    """
    directory = Path(settings.worker.data_dir)
    identity = files.load_identity(directory / "pki")
    if identity is None:
        return
    machine_id = (await _MACHINE_ID.read_text()).strip() if await _MACHINE_ID.exists() else ""
    network = TlsNetwork(client=tls_contexts.rpc_client(identity.ca_pem, identity))
    failed: Orchestr8Error = Unavailable("no master address is known")
    for address in known_masters(directory, settings.worker.masters):
        with trio.move_on_after(_CALL_SECONDS):
            try:
                async with connect(network, address) as connection:
                    await NODE_LEAVE.call(connection, LeaveParams(machine_id))
                    return
            except Orchestr8Error as error:
                failed = error
                continue
        failed = DeadlineExceeded(f"{address} is not responding")
    raise failed


async def remove_network(settings: WorkerSettings) -> None:
    """Remove links, addresses, routes, rules and nft tables. Raises NetworkFailed."""
    state = Path(settings.worker.data_dir)
    pod_cidrs = await trio.to_thread.run_sync(_pod_cidrs, state)
    await KernelNetwork(state, settings.worker.wireguard_program).close(pod_cidrs)


def _pod_cidrs(state: Path) -> tuple[str, ...]:
    """Return the node's pod CIDRs from the saved assignments."""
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
    """Unmount everything that the worker mounted for pods, and stop replicating. Raises OSError or VolumeFailed."""
    for generation in filter(is_replica, _disk_generations(settings)):
        DiskCopy(generation).take_down()
    FenceHandler(Path(settings.worker.data_dir), Path(settings.worker.run_dir)).uninstall()
    if settings.worker.kubelet_dir:
        pod_uids = [each.name for each in Path(settings.worker.data_dir).glob("pods/*")]
        remove_links(Path("/", settings.worker.kubelet_dir), pod_uids)
    for directory in _own_mount_directories(settings):
        for target in reversed(kernel.mounted_below(directory)):
            kernel.detach(target)


def remove_build_caches(settings: WorkerSettings) -> None:
    """Delete the build caches, which are outside the state directory. Raises OSError."""
    BuildFiles(Path(settings.worker.data_dir)).remove_caches()


def remove_disks(settings: WorkerSettings) -> None:
    """Delete the volumes of the class disk, whose logical volumes would outlive the state. Raises VolumeFailed."""
    with volume_failures():
        for generation in _disk_generations(settings):
            remove_generation(generation)


def _disk_generations(settings: WorkerSettings) -> list[Path]:
    volumes = Path(settings.worker.data_dir) / "volumes"
    return [*volumes.glob(f"*/*{DISK_PREFIX}*"), *volumes.glob(f".trash/*/*{DISK_PREFIX}*")]


def _own_mount_directories(settings: WorkerSettings) -> list[Path]:
    return [Path(settings.worker.data_dir) / "pods", Path(settings.worker.run_dir), *_disk_generations(settings)]


def mounted_by_others(settings: WorkerSettings, directories: tuple[Path, ...]) -> list[str]:
    """Return the mount points in these directories that the operator, rather than the worker, created."""
    own_directories = _own_mount_directories(settings)
    targets = [target for directory in directories for target in kernel.mounted_below(directory)]
    return [target for target in targets if not any(Path(target).is_relative_to(each) for each in own_directories)]


def remove_confinement() -> None:
    """Remove the pods' cgroups and AppArmor profile, unless remaining pods still depend on them."""
    listing = ["podman", "pod", "ls", "--quiet", "--filter", f"label={LABEL_POD_UID}"]
    with contextlib.suppress(FileNotFoundError):
        pods = run_program(listing, seconds=_PODMAN_SECONDS)
        if pods.returncode or pods.stdout.strip():
            return
    pod_cgroups.remove_all()
    apparmor.unload()


def forget_registries() -> None:
    """Remove the ClusterSettings' registry configuration from Podman's directories."""
    RegistryFiles().set(RegistryTrust())


@dataclass(frozen=True, slots=True)
class PodmanLeftovers:
    """The pods and images that the worker left in Podman.

    ``pods`` maps NAMESPACE/NAME to Podman's ID. ``images`` names the images that this node pulled or built.
    """

    pods: dict[str, str]
    images: list[str]


def podman_leftovers(settings: WorkerSettings) -> PodmanLeftovers:
    """Return what is left in Podman, if it is installed.

    Call this before deleting the state directory, which records which images are ours.
    """
    pods = {
        f"{pod['Labels'][LABEL_POD_NAMESPACE]}/{pod['Labels'][LABEL_POD_NAME]}": str(pod["Id"])
        for pod in _podman_json("pod", "ls", "--filter", f"label={LABEL_POD_UID}")
    }
    file = Path(settings.worker.data_dir) / garbage_collection.FILE
    pulled = pull_records.load(file.read_bytes() if file.is_file() else None).images.values()
    own_names = {name for entry in pulled for name in entry.names}
    file = file.with_name(loaded_images.FILE)
    loaded = loaded_images.load_records(file.read_bytes() if file.is_file() else None)
    own_names |= {name for key, entry in loaded.items() if key.startswith(BUILT_PREFIX) for name in entry.names}
    present = {name for image in _podman_json("images") for name in image.get("Names") or ()}
    return PodmanLeftovers(pods, sorted(name for name in present if name in own_names or name.startswith(_OWN_IMAGES)))


def remove_from_podman(left: PodmanLeftovers) -> None:
    """Force-remove the pods and their logs, then remove the images that no other container uses."""
    if left.pods:
        _podman("pod", "rm", "--force", "--time=0", *left.pods.values())
    logs = LogDirectories()
    logs.remove_pods(logs.pod_uids())
    for image in left.images:
        _podman("rmi", image)


def _podman_json(*arguments: str) -> list[dict[str, Any]]:
    return json.loads(_podman(*arguments, "--format=json") or "[]") or []


def _podman(*arguments: str) -> str:
    try:
        return run_program(["podman", *arguments], seconds=_PODMAN_SECONDS).text
    except FileNotFoundError:
        return ""
