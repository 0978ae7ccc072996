"""Runs the host's Podman inside a pod's sandbox to build an image (docs/development/design/images.md).

The builder mounts layers and starts containers, so it has CAP_SYS_ADMIN: in the pod's user namespace if it has one, and
otherwise on the host. Each RUN instruction gets an unprivileged container inside it, with its network and cgroup.
"""

from __future__ import annotations

import contextlib
import dataclasses
import os
import shlex
import tarfile
from collections.abc import Awaitable, Callable, Mapping, Sequence
from pathlib import Path
from typing import Any

import trio

from orchestr8 import limits
from orchestr8.api.images.dockerfile.build_log import BuildLog
from orchestr8.api.images.dockerfile.workspace import BuildWorkspace
from orchestr8.distributions.host import own_system
from orchestr8.errors import BadRequest
from orchestr8.logs import get_logger
from orchestr8.util.confinement import open_regular_file, read_regular_file
from orchestr8.util.trees import list_tree
from orchestr8.worker.runtime import translate
from orchestr8.worker.runtime.base import (
    ContainerNotFound,
    ContainerSpec,
    Mount,
    RuntimeFailed,
    RuntimeUnavailable,
    Sandbox,
)
from orchestr8.worker.runtime.client import PodmanClient, open_podman_response
from orchestr8.worker.runtime.dockerfile_child import PlanInputs, WrittenPlan
from orchestr8.worker.runtime.dockerfile_process import OutlinedDockerfile, write_plan
from orchestr8.worker.runtime.isolation import ContainerSecurity, ProcessLimits, ResourceLimits
from orchestr8.worker.runtime.pod_cgroups import PodGroups
from orchestr8.worker.runtime.podman_layers import (
    UnknownLayout,
    configuration_name,
    copy_layers,
    export_layer,
    image_layer_digests,
    read_configuration,
)

BUILD_CACHES = "orchestr8-build-cache"  # in Podman's storage directory
BUILD_SCRATCH = "orchestr8-builder"  # beside it; Podman would open the worker's directory to reach a root in there
KILLED = 137
_CONTAINER = "o8-builder"
_DIRTY = "interrupted"
_CAPABILITIES = ["CHOWN", "DAC_OVERRIDE", "FOWNER", "FSETID", "KILL", "NET_BIND_SERVICE", "SETFCAP", "SETGID"]
_CAPABILITIES += ["SETPCAP", "SETUID", "SYS_CHROOT"]
# A privileged container would also give RUN instructions the host's devices and a writable cgroup.
_SECURITY = ContainerSecurity(
    capabilities_add=(*_CAPABILITIES, "SYS_ADMIN", "MKNOD"), seccomp="unconfined", apparmor="unconfined"
)
_ROOT_FILES = {
    "etc/passwd": "root:x:0:0:root:/root:/bin/sh\n",
    "etc/group": "root:x:0:\n",
    "etc/containers/policy.json": '{"default": [{"type": "insecureAcceptAnything"}]}',
    "etc/containers/storage.conf": '[storage]\ndriver = "overlay"\ngraphroot = "/cache/store"\nrunroot = "/run/c"\n',
    "etc/containers/containers.conf": f"""\
[containers]
default_capabilities = {_CAPABILITIES}
default_sysctls = []
[engine]
cgroup_manager = "cgroupfs"
events_logger = "none"
runtime = "crun"
static_dir = "/dev/shm/libpod"
[network]
network_backend = "netavark"
""",
}
_ENVIRONMENT = {
    "PATH": "/usr/local/bin:/usr/sbin:/usr/bin",
    "TMPDIR": "/cache/tmp",
    "PODMAN_IGNORE_CGROUPSV1_WARNING": "1",
}


def name_for(prefix: str, namespace: str) -> str:
    """Name a namespace's builder or one of its directories. The name is fixed, so two builders never share a cache.

    The namespace "" selects the only builder of an earlier release, which an upgrade may have left.
    """
    return f"{prefix}-{namespace}" if namespace else prefix


@dataclasses.dataclass(frozen=True, slots=True, kw_only=True)
class BuilderPod:
    """The pod that a builder joins. ``first_user_id`` is the builder's root user on the host."""

    sandbox: Sandbox
    first_user_id: int
    files: Sequence[Mount]


@dataclasses.dataclass(frozen=True, slots=True, kw_only=True)
class BuildJob:
    """One build.

    ``workspace`` holds ``context``, and receives an OCI layout in ``image``. ``cache`` outlives the build. The builder
    can change both, but not ``layers``, which holds the blobs that it need not export. ``bases`` maps names in the
    Dockerfile to the IDs of images in ``node_store``. ``wait_for_pod`` is called as late as possible.
    """

    namespace: str
    wait_for_pod: Callable[[], Awaitable[BuilderPod]]
    workspace: Path
    layers: Path
    cache: Path
    node_store: Path
    dockerfile: OutlinedDockerfile
    bases: Mapping[str, str]
    secrets: Mapping[str, bytes] = dataclasses.field(repr=False)
    no_cache: bool
    podman_version: str
    limits: ResourceLimits
    disk_bytes: int

    @property
    def cache_store(self) -> Path:
        return self.cache / "store"

    @property
    def scratch(self) -> Path:
        return self.node_store / name_for(BUILD_SCRATCH, self.namespace)

    @property
    def root(self) -> Path:
        return self.scratch / "root"

    def has_cached(self, image_id: str) -> bool:
        """Blocking."""
        path = f"store/overlay-images/{image_id}/{configuration_name(image_id)}"
        with contextlib.suppress(OSError), open_regular_file(self.cache, path):
            return True
        return False


class PodmanBuilder:
    """Runs one build of each namespace at a time."""

    def __init__(self, socket_path: str, client: PodmanClient, groups: PodGroups, process: ProcessLimits) -> None:
        self._socket_path = socket_path
        self._client = client
        self._groups = groups
        self._process = process

    async def build(self, job: BuildJob, on_output: Callable[[bytes], Awaitable[None]]) -> int:
        """Run the build and return its exit code. Cancelling kills it.

        Raises BadRequest for an instruction that failed, OSError and runtime errors.
        """
        copied = {}
        for image_id in set(job.bases.values()):
            if await trio.to_thread.run_sync(job.has_cached, image_id):
                continue
            try:
                configuration = await trio.to_thread.run_sync(read_configuration, job.node_store, image_id)
                await copy_layers(job.node_store, image_id, job.cache_store, job.scratch / "incoming")
                copied[image_id] = configuration
            except (UnknownLayout, OSError) as error:
                get_logger().info("exporting a base image instead of copying it", image=image_id[:12], why=str(error))
                await self._export_image(image_id, job.workspace / f"{image_id}.tar")
        bases = {
            name: copied[image_id] if image_id in copied else await trio.to_thread.run_sync(_read_base, job, image_id)
            for name, image_id in job.bases.items()
        }
        inputs = PlanInputs(bases=bases, copied=copied, podman_version=job.podman_version)
        plan = await write_plan(job.dockerfile, inputs, job.workspace)
        await trio.to_thread.run_sync(_prepare_workspace, job, plan, self._process)
        pod = await job.wait_for_pod()
        await trio.to_thread.run_sync(_create_root, job.root, pod.first_user_id)
        log = BuildLog(plan.steps, job.secrets.values())
        body = self._container_body(job, pod) | translate.in_group(await self._groups.parent(None), of_one_pod=False)
        # A named pipe applies backpressure to a noisy build, which would otherwise fill a log file.
        async with trio.lowlevel.FdStream(os.open(job.workspace / "output", os.O_RDONLY | os.O_NONBLOCK)) as output:
            try:
                with trio.CancelScope(shield=True):  # Podman would finish these calls after the removal below
                    await self._client.call("POST", "/containers/create", body=body)
                    await self._client.call("POST", f"/containers/{body['name']}/start")
                with trio.move_on_after(limits.IMAGE_UNPACK_SECONDS):
                    await trio.lowlevel.wait_readable(output.fileno())  # a read returns EOF until the writer opens it
                async for data in output:
                    # Masking thousands of lines of secrets can take seconds.
                    if shown := await trio.to_thread.run_sync(log.feed, bytes(data)):
                        await on_output(shown)
            finally:
                with trio.CancelScope(shield=True):
                    try:
                        await self.remove_container(job.namespace)
                    except (RuntimeFailed, RuntimeUnavailable) as error:
                        get_logger().warning("the builder will be removed with its pod", why=error.message)
        status = (await trio.to_thread.run_sync(read_regular_file, job.workspace, "status", 10)).strip()
        code = int(status) if status.isdigit() else KILLED
        rest, failure = await trio.to_thread.run_sync(lambda: log.finish(has_failed=code != 0))
        if rest:
            await on_output(rest)
        code = KILLED if code and log.was_killed else code
        if failure and code != KILLED:
            raise BadRequest(failure)
        return code

    async def remove_container(self, namespace: str) -> None:
        """Kill and remove a namespace's builder, including one that an earlier worker process started."""
        name = name_for(_CONTAINER, namespace)
        with contextlib.suppress(ContainerNotFound):
            await self._client.call("DELETE", f"/containers/{name}", {"force": "true", "timeout": "0"})

    async def _export_image(self, image_id: str, path: Path) -> None:
        target = f"/images/{image_id}/get?format=docker-archive"
        async with open_podman_response(self._socket_path, "GET", target) as (status, chunks):
            if status >= 400:
                reason = (await anext(chunks, b"")).decode(errors="replace")
                raise RuntimeFailed(f"podman cannot export the base image {image_id[:12]}: {reason}")
            async with await trio.open_file(path, "wb") as file:
                async for chunk in chunks:
                    await file.write(chunk)

    def _container_body(self, job: BuildJob, pod: BuilderPod) -> dict[str, Any]:
        host_paths = filter(os.path.exists, ("/usr", str(Path(own_system().distribution.authorities).parent)))
        spec = ContainerSpec(
            name="builder",
            attempt=0,
            image="",
            command=("/bin/sh", "/work/build.sh"),
            env=_ENVIRONMENT,
            working_dir="/work",
            mounts=(
                *(Mount(source=path, target=path, read_only=True) for path in host_paths),
                Mount(source=str(job.workspace), target="/work", idmapped=bool(pod.first_user_id)),
                Mount(source=str(job.cache), target="/cache", idmapped=bool(pod.first_user_id)),
                *pod.files,
            ),
            limits=job.limits,
            pids_limit=limits.BUILD_PROCESSES,
            oom_score_adj=1000,  # a node that runs out of memory loses the build before any application
            security=_SECURITY,
            stop_signal="SIGKILL",
        )
        # Without our labels, the agent does not mistake the builder for one of the pod's containers.
        name = name_for(_CONTAINER, job.namespace)
        own = {"name": name, "labels": {}, "rootfs": str(job.root), "unmask": ["/proc/*"]}
        own["selinux_opts"] = ["type:spc_t"]  # the confined type may neither mount layers nor use our directories
        return translate.container_body(pod.sandbox, spec, self._process) | own


def _prepare_workspace(job: BuildJob, plan: WrittenPlan, process: ProcessLimits) -> None:
    os.mkfifo(job.workspace / "output")
    (job.workspace / "status").touch()
    _export_base_layers(job, plan.base_layers)
    (offered := job.workspace / "image/blobs/sha256").mkdir(parents=True)
    for layer in job.layers.iterdir():  # Podman does not export a layer if it finds a file of that name
        with (offered / layer.name).open("xb") as placeholder:
            placeholder.truncate(layer.stat().st_size)
    *pulls, build = plan.commands
    secrets = BuildWorkspace(job.workspace, Path("/work")).write_secrets(job.secrets)
    script = _build_script(job, process, [*pulls, [*build, *secrets]])
    (job.workspace / "build.sh").write_text(script, encoding="utf-8")


def _create_root(root: Path, owner: int) -> None:
    for name in ("etc/containers", "root", "run", "tmp", "var/tmp"):
        (root / name).mkdir(parents=True)
    for name in ("bin", "lib", "lib64", "sbin"):
        (root / name).symlink_to(f"usr/{name}")
    for name, text in _ROOT_FILES.items():
        (root / name).write_text(text)
    for path in (root, *list_tree(root)):
        os.lchown(path, owner, owner)


def _export_base_layers(job: BuildJob, digests: list[str]) -> None:
    """Export the layers of the result's base image. Podman exports any that are still missing.

    A registry may have written any digest into the configuration, including that of another namespace's layer.
    """
    real = {each for image_id in job.bases.values() for each in image_layer_digests(job.node_store, image_id)}
    for digest in real.intersection(digests):
        try:
            export_layer(job.node_store, digest, job.layers)
        except (UnknownLayout, OSError) as error:
            get_logger().info("leaving the export of a layer to podman", layer=digest, why=str(error))


def _read_base(job: BuildJob, image_id: str) -> bytes:
    """Return the configuration of a base image that has been exported or is on the node."""
    if not (path := job.workspace / f"{image_id}.tar").exists():
        return read_configuration(job.node_store, image_id)
    with contextlib.suppress(tarfile.TarError, KeyError), tarfile.open(path) as archive:
        if file := archive.extractfile(f"{image_id}.json"):
            return file.read()
    raise RuntimeFailed(f"podman did not export the configuration of image {image_id[:12]}")


def _build_script(job: BuildJob, process: ProcessLimits, commands: list[list[str]]) -> str:
    build = [
        *("podman", "--runtime-flag=cgroup-manager=disabled", *commands[-1], "--isolation=oci", "--iidfile=id"),
        "--network=host",  # the builder's own network, which is the pod's
        "--volume=/sys/fs/cgroup:/sys/fs/cgroup:ro",  # Buildah's own mount would let a step change its limits
        *(f"--ulimit={name}={value}:{value}" for name, value in process.rlimits.items()),
        *(["--no-cache"] if job.no_cache else []),
    ]
    lines = [
        "set -e",
        "exec >output 2>&1",
        "trap 'echo $? >status' EXIT",
        "mkdir -p /cache/tmp",
        f"[ ! -e /cache/{_DIRTY} ] || podman ps -aq --external | xargs -r podman rm -f >/dev/null",
        "rm -rf /cache/tmp/buildah[0-9]*",
        f": >/cache/{_DIRTY}",
        *(f"podman load -q -i {each.name} >/dev/null" for each in job.workspace.glob("*.tar")),
        *(f"podman {shlex.join(each)} >/dev/null" for each in commands[:-1]),
        shlex.join(build),
        'podman save -q --format=oci-dir --uncompressed -o image "$(cut -d: -f2 id)"',
        f"rm /cache/{_DIRTY}",
    ]
    return "\n".join(lines) + "\n"
