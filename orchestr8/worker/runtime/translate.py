"""Translate between our structs and Podman's JSON (libpod API, versions 4.3 to 5.4). Pure.

Some of Podman's reports must be interpreted, and all of that is here. A container that was running when the host went
down is listed as ``created`` (4.3), or as ``exited`` with code 0 and without an end (5.4). A container whose monitor
died stays ``running``. ``OOMKilled`` is always false (4.3), or true when any process inside was killed (5.4).
"""

from __future__ import annotations

import datetime as dt
import re
import signal
from collections.abc import Mapping, Sequence
from pathlib import PurePosixPath
from typing import Any

from orchestr8.worker.runtime.base import (
    EXIT_CODE_UNKNOWN,
    LABEL_CONTAINER_ATTEMPT,
    LABEL_CONTAINER_NAME,
    LABEL_POD_NAME,
    LABEL_POD_NAMESPACE,
    LABEL_POD_UID,
    ContainerPhase,
    ContainerSpec,
    Mount,
    RuntimeContainer,
    Sandbox,
    SandboxSpec,
)
from orchestr8.worker.runtime.isolation import ProcessLimits, ResourceLimits, oci_resources, security_body

_EXIT_CODE_SIGKILL = 137
_USERS = 65_536
_HOST = {"nsmode": "host"}
_SHM = PurePosixPath("/dev/shm")
_FRACTION = re.compile(r"\.(\d{1,6})\d*")


def infra_name(pod_uid: str) -> str:
    """Return the name of the sandbox's first process, which Podman's API accepts in place of an id."""
    return f"o8-{pod_uid}-infra"


def sandbox_body(spec: SandboxSpec, infra_image: str, podman_version: str) -> dict[str, Any]:
    """Return the body that creates a sandbox. Its name contains the pod's uid, so that Podman itself refuses a second
    sandbox for the pod.

    Before Podman 5, the first process runs without a seccomp filter. It is catatonit, which only waits, and crun of
    that time compiles the filter anew for 30 to 50 ms each time. The pod's containers keep theirs.
    """
    labels = {
        **spec.labels,
        LABEL_POD_UID: spec.pod_uid,
        LABEL_POD_NAMESPACE: spec.namespace,
        LABEL_POD_NAME: spec.name,
    }
    unfiltered = {"security_opt": ["seccomp=unconfined"]} if podman_version.startswith("4.") else {}
    shared = {"shared_namespaces": ["pid", "ipc", "net", "uts"]} if spec.share_processes else {}
    return {
        **unfiltered,
        **shared,
        **_own_users(spec.first_user_id),
        "name": f"o8-{spec.pod_uid}",
        "infra_name": infra_name(spec.pod_uid),
        "hostname": spec.hostname,
        "labels": labels,
        "infra_image": infra_image,
        "netns": _HOST if spec.host_network else {"nsmode": "none"},
        "sysctl": dict(spec.sysctls),
        "share_parent": False,  # after a reboot 4.3 forgets the pod's own cgroup and could add no container to it
    }


def _own_users(first_id: int) -> dict[str, Any]:
    """Return the mapping of users. Containers take it over from the first process."""
    if not first_id:
        return {}
    ids = [{"container_id": 0, "host_id": first_id, "size": _USERS}]
    return {"userns": {"nsmode": "private"}, "idmappings": {"UIDMap": ids, "GIDMap": ids}}


def container_body(sandbox: Sandbox, spec: ContainerSpec, limits: ProcessLimits, log_path: str = "") -> dict[str, Any]:
    """Return the body that creates a container. Without ``log_path``, its log is in Podman's storage.

    Soft and hard limits are equal, because the API of 4.3 swaps the two. No limit of processes is written as 0:
    crun 1.8 refuses -1, and without the field Podman sets a limit of its own.
    """
    labels = {
        **spec.labels,
        LABEL_POD_UID: sandbox.pod_uid,
        LABEL_CONTAINER_NAME: spec.name,
        LABEL_CONTAINER_ATTEMPT: str(spec.attempt),
    }
    resources = oci_resources(spec.limits, cgroup_v2=limits.cgroup_v2)
    if limits.cgroup_v2:
        resources["unified"] = {**resources.get("unified", {}), "memory.oom.group": "1"}
    body: dict[str, Any] = {
        "name": f"o8-{sandbox.pod_uid}-{spec.name}-{spec.attempt}",
        "pod": sandbox.id,
        "image": spec.image,
        "env": dict(spec.env),
        "unsetenv": _added_by_podman(spec),
        "httpproxy": False,  # the proxy variables of Podman's own service, which may hold a password
        "labels": labels,
        "mounts": [
            {
                "destination": mount.target,
                "source": mount.source,
                "type": "bind",
                "options": [
                    "rbind",
                    mount.propagation,
                    "ro" if mount.read_only else "rw",
                    *(["idmap"] if mount.idmapped else []),
                    *(["z"] if mount.relabel else []),
                ],
            }
            for mount in spec.mounts
        ],
        "resource_limits": {"pids": {"limit": max(spec.pids_limit, 0)}, **resources},
        "r_limits": [{"type": name, "soft": value, "hard": value} for name, value in limits.rlimits.items()],
        "oom_score_adj": max(spec.oom_score_adj, limits.oom_score_min),
        "terminal": spec.tty,
        "stdin": spec.stdin,
        "restart_policy": "no",
        # Turns off the image's own health check: the pod's probes replace it, and Podman would start a timer for it.
        "healthconfig": {"Test": ["NONE"]},
        "log_configuration": {"driver": "k8s-file", "path": log_path, "size": spec.log_file_bytes},
    }
    optional = {
        "entrypoint": list(spec.command),
        "command": list(spec.args),
        "work_dir": spec.working_dir,
        "pidns": _processes(spec),
        "ipcns": _HOST if spec.host_ipc else None,
        "devices": [{"path": device} for device in spec.devices],
        "stop_signal": int(signal.Signals[spec.stop_signal]) if spec.stop_signal else 0,
    }
    return body | security_body(spec.security) | {key: value for key, value in optional.items() if value}


def _added_by_podman(spec: ContainerSpec) -> list[str]:
    """Return the variables that Podman would set and Kubernetes does not, which sets TERM only for a terminal.

    Podman unsets a variable of the image too, so those are left out. The container's own are added afterwards.
    """
    added = ("container",) if spec.tty else ("container", "TERM")
    return [name for name in added if name not in spec.image_variables]


def lacks_writable_shm(spec: ContainerSpec) -> bool:
    """Return whether Podman 4.9 and later would make /dev/shm read-only together with the root file system.

    Its option against that would also add writable file systems at /run, /tmp and /var/tmp.
    """
    return spec.security.read_only_root and not any(PurePosixPath(each.target) == _SHM for each in spec.mounts)


def shm_mount(inspected_infra: Mapping[str, Any], *, host_ipc: bool) -> Mount:
    """Return the mount of the pod's shared memory, which Podman keeps beside the first process's OCI configuration."""
    source = _SHM if host_ipc else PurePosixPath(inspected_infra["OCIConfigPath"]).with_name("shm")
    return Mount(source=str(source), target=str(_SHM))


def update_body(limits: ResourceLimits, *, cgroup_v2: bool) -> dict[str, Any]:
    """Return the body that changes a container's limits.

    Podman 5.4 builds the health check anew in each update, and refuses the one that is turned off unless told so again.
    """
    return {**oci_resources(limits, cgroup_v2=cgroup_v2), "no_healthcheck": True}


def in_group(parent: str, *, of_one_pod: bool) -> dict[str, Any]:
    """Return the part of a container's body that puts it in the control group of its pod or of all pods.

    Its monitor stays outside, so that it does not compete with containers, and so that the commands that Podman runs
    after each exit do not count against a pod. Under systemd our drop-in for the monitors' scopes moves them out, which
    keeps them independent of Podman's service. Without systemd they stay in the group of that service.
    """
    has_drop_in = parent.endswith(".slice") and not of_one_pod
    return {"cgroup_parent": parent} | ({} if has_drop_in else {"cgroups_mode": "no-conmon"})


def image_volume_name(pod_uid: str, volume: str) -> str:
    """Return the name of the container whose files are a volume. No container of the pod has a dot in its name."""
    return f"o8-{pod_uid}.{volume}"


def image_volume_body(sandbox: Sandbox, volume: str, image: str) -> dict[str, Any]:
    """Return the body that creates a container which is never started.

    Podman's API mounts the files of containers, not of images, and the image stays while such a container exists. It
    does not have our labels, so it is none of the pod's containers. It is removed with the sandbox.
    """
    return {
        "name": image_volume_name(sandbox.pod_uid, volume),
        "pod": sandbox.id,
        "image": image,
        "command": ["none"],  # an image of files alone names no command, and Podman wants one
        "image_volume_mode": "ignore",
        "restart_policy": "no",
    }


def _processes(spec: ContainerSpec) -> dict[str, str] | None:
    if spec.process_namespace:
        return {"nsmode": "container", "value": spec.process_namespace}
    return _HOST if spec.host_pid else None


def container_state(
    inspected: Mapping[str, Any], *, alive: bool, monitor_alive: bool, oom_kills: int | None, killed: bool = False
) -> RuntimeContainer:
    """Translate the JSON of inspect.

    ``alive`` tells whether the process really exists. ``oom_kills`` is the counter of its control group, or None if
    nobody could read it. ``killed`` tells whether we have killed it. Without the counter, a SIGKILL that we did not
    send is counted as the kernel's if the container has a memory limit: one that takes too much memory at once is dead
    before anybody can look.
    """
    state = inspected["State"]
    labels = inspected["Config"].get("Labels") or {}
    started, finished = parse_time(state.get("StartedAt")), parse_time(state.get("FinishedAt"))
    limited = bool((inspected.get("HostConfig") or {}).get("Memory"))
    out_of_memory = oom_kills > 0 if oom_kills is not None else limited and not killed
    phase, exit_code = _phase(state["Status"], started, alive), None
    if phase is ContainerPhase.EXITED:
        exit_code = int(state.get("ExitCode") or 0) if finished and state["Status"] != "running" else EXIT_CODE_UNKNOWN
    return RuntimeContainer(
        id=inspected["Id"],
        name=labels.get(LABEL_CONTAINER_NAME, ""),
        attempt=int(labels.get(LABEL_CONTAINER_ATTEMPT, "0")),
        phase=phase,
        image=inspected.get("ImageName") or "",
        image_id=inspected.get("Image") or "",
        created_at=parse_time(inspected.get("Created")),
        started_at=started,
        finished_at=finished if phase is ContainerPhase.EXITED else None,
        exit_code=max(exit_code, EXIT_CODE_UNKNOWN) if exit_code is not None else None,
        oom_killed=exit_code == _EXIT_CODE_SIGKILL and (bool(state.get("OOMKilled")) or out_of_memory),
        monitor_lost=not monitor_alive and started is not None and (alive or exit_code == EXIT_CODE_UNKNOWN),
        pid=int(state.get("Pid") or 0) if phase is ContainerPhase.RUNNING else 0,
        labels=labels,
    )


def _phase(status: str, started: dt.datetime | None, alive: bool) -> ContainerPhase:
    if status in ("running", "paused", "stopping"):
        return ContainerPhase.RUNNING if alive else ContainerPhase.EXITED
    return ContainerPhase.CREATED if started is None else ContainerPhase.EXITED


def group_sandboxes(listed: Sequence[Mapping[str, Any]], states: Mapping[str, RuntimeContainer]) -> list[Sandbox]:
    """Return the sandboxes in the *unfiltered* list of containers.

    ``states`` holds the state of each of our containers by id.
    """
    members: dict[str, list[RuntimeContainer]] = {}
    for item in listed:
        if is_ours(item) and not item["IsInfra"] and item["Id"] in states:
            members.setdefault(item["Pod"], []).append(states[item["Id"]])
    return [
        Sandbox(
            id=item["Pod"],
            pod_uid=item["Labels"][LABEL_POD_UID],
            labels=item["Labels"],
            network_pid=states[item["Id"]].pid,
            created_at=parse_time(item["Created"]) or dt.datetime.fromtimestamp(0, dt.UTC),
            containers=tuple(sorted(members.get(item["Pod"], ()), key=lambda state: (state.name, state.attempt))),
        )
        for item in listed
        if is_ours(item) and item["IsInfra"] and item["Id"] in states
    ]


def is_ours(item: Mapping[str, Any]) -> bool:
    return LABEL_POD_UID in (item.get("Labels") or {})


def stop_signal(inspected: Mapping[str, Any]) -> str:
    """Return the signal that stops the container. Podman 4.3 gives a number, 5.4 a name."""
    return str(inspected["Config"].get("StopSignal") or "SIGTERM")


def parse_time(text: str | None) -> dt.datetime | None:
    """Parse Go's RFC 3339 with nanoseconds. Return None for Go's zero time (year 1) and for an empty text."""
    if not text or text.startswith("0001-"):
        return None
    return dt.datetime.fromisoformat(_FRACTION.sub(lambda match: f".{match[1]:0<6}", text)).astimezone(dt.UTC)
