"""Translates between our structs and Podman's JSON (libpod API, versions 4.3 to 5.4). Pure.

All interpretation of Podman's quirks is here. A container that was running when the host went down is listed as
``created`` (4.3), or as ``exited`` with code 0 and no finish time (5.4). A container whose monitor died stays
``running``. ``OOMKilled`` is always false (4.3), or true if any process inside was killed (5.4).
"""

from __future__ import annotations

import datetime as dt
import posixpath
import re
import signal
from collections.abc import Mapping, Sequence
from pathlib import PurePath, PurePosixPath
from typing import Any

import msgspec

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
from orchestr8.worker.runtime.namespaces import IPC, NET, SHM

_LABEL_HOSTNAME = "io.orchestr8.pod.hostname"  # marks a pinned sandbox and its containers
_LABEL_SYSCTLS = "io.orchestr8.pod.sysctls"
_LABEL_SYSCTLS_APPLIED = "io.orchestr8.pod.sysctls-applied"  # they are set when the namespaces are created
_EXIT_CODE_SIGKILL = 137
_HOST = {"nsmode": "host"}
_SHM = PurePosixPath("/dev/shm")
HOST_SHM = Mount(source=str(_SHM), target=str(_SHM))
_USER_FILE_TARGETS = ("/etc", "/etc/passwd", "/etc/group")
_FRACTION = re.compile(r"\.(\d{1,6})\d*")


def infra_name(pod_uid: str) -> str:
    """Return the name of a sandbox's infra container, which Podman's API accepts in place of an ID."""
    return f"o8-{pod_uid}-infra"


def sandbox_body(spec: SandboxSpec, infra_image: str, podman_version: str) -> dict[str, Any]:
    """Return the request body that creates a sandbox. The name contains the pod UID, so Podman rejects duplicates.

    Before Podman 5, the infra container runs without a seccomp filter. It only runs catatonit, which just waits, and
    crun versions of that time spend 30 to 50 ms compiling the filter on every start. The pod's own containers keep
    their filters.
    """
    unfiltered = {"security_opt": ["seccomp=unconfined"]} if podman_version.startswith("4.") else {}
    shared = {"shared_namespaces": ["pid", "ipc", "net", "uts"]} if spec.share_processes else {}
    return {
        **unfiltered,
        **shared,
        **_user_namespace(spec.first_user_id, spec.user_count),
        **_pod_fields(spec, {}),
        "infra_name": infra_name(spec.pod_uid),
        "hostname": spec.hostname,
        "infra_image": infra_image,
        "netns": _HOST if spec.host_network else {"nsmode": "none"},
        "sysctl": dict(spec.sysctls),
    }


def can_pin(spec: SandboxSpec) -> bool:
    """Return whether a sandbox works without an infra container."""
    return spec.may_pin and not (spec.host_network or spec.share_processes or spec.first_user_id)


def is_pinned(labels: Mapping[str, str]) -> bool:
    return _LABEL_HOSTNAME in labels


def pinned_sandbox_body(spec: SandboxSpec) -> dict[str, Any]:
    """Return the request body that creates a pod without an infra container."""
    sysctls = msgspec.json.encode(dict(spec.sysctls)).decode()
    labels = {_LABEL_HOSTNAME: spec.hostname, _LABEL_SYSCTLS: sysctls, _LABEL_SYSCTLS_APPLIED: "true"}
    return {**_pod_fields(spec, labels), "no_infra": True}


def initial_sysctls(sandbox: Sandbox) -> dict[str, str]:
    """Return the sysctls that a pinned sandbox starts with."""
    return msgspec.json.decode(sandbox.labels[_LABEL_SYSCTLS], type=dict[str, str])


def has_applied_sysctls(sandbox: Sandbox) -> bool:
    return _LABEL_SYSCTLS_APPLIED in sandbox.labels


def in_pinned_sandbox(
    body: Mapping[str, Any], sandbox: Sandbox, directory: PurePath, sysctls: Mapping[str, str]
) -> dict[str, Any]:
    """Return a container's request body with the settings that it would inherit from an infra container."""
    has_shm = "ipcns" in body or any(PurePosixPath(each["destination"]) == _SHM for each in body["mounts"])
    options = ["bind", "rprivate", "rw", "nosuid", "nodev", "noexec"]
    shm = {"destination": str(_SHM), "source": str(directory / SHM), "type": "bind", "options": options}
    return {
        "ipcns": {"nsmode": "path", "value": str(directory / IPC)},
        **body,
        "netns": {"nsmode": "path", "value": str(directory / NET)},
        "labels": {**body["labels"], _LABEL_HOSTNAME: sandbox.labels[_LABEL_HOSTNAME]},
        "utsns": {"nsmode": "private"},
        "hostname": sandbox.labels[_LABEL_HOSTNAME],
        "sysctl": dict(sysctls),
        "mounts": [*([] if has_shm else [shm]), *body["mounts"]],
        # The agent mounts both files. Podman would generate them from the host's.
        "use_image_hosts": True,
        "use_image_resolve_conf": True,
    }


def _pod_fields(spec: SandboxSpec, labels: Mapping[str, str]) -> dict[str, Any]:
    identity = {LABEL_POD_UID: spec.pod_uid, LABEL_POD_NAMESPACE: spec.namespace, LABEL_POD_NAME: spec.name}
    return {
        "name": f"o8-{spec.pod_uid}",
        "labels": {**spec.labels, **labels, **identity},
        "share_parent": False,  # after a reboot, 4.3 loses the pod's cgroup and cannot add containers to it
    }


def _user_namespace(first_id: int, count: int) -> dict[str, Any]:
    """Return the user namespace settings. Containers inherit them from the infra container."""
    if not first_id:
        return {}
    ids = [{"container_id": 0, "host_id": first_id, "size": count}]
    return {"userns": {"nsmode": "private"}, "idmappings": {"UIDMap": ids, "GIDMap": ids}}


def container_body(sandbox: Sandbox, spec: ContainerSpec, limits: ProcessLimits, log_path: str = "") -> dict[str, Any]:
    """Return the request body that creates a container. Without ``log_path``, its log is in Podman's storage.

    Soft and hard rlimits are equal, because the 4.3 API swaps them. An unlimited PID limit is written as 0: crun 1.8
    rejects -1, and if the field is omitted Podman sets its own limit.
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
        "httpproxy": False,  # Podman's own proxy variables may contain a password
        "labels": labels,
        "mounts": [
            {
                "destination": _destination(mount.target),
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
        # Disable the image's health check: the pod's probes replace it, and Podman would start a timer for it.
        "healthconfig": {"Test": ["NONE"]},
        "log_configuration": {"driver": "k8s-file", "path": log_path, "size": spec.log_file_bytes},
    }
    if spec.security.read_only_root and mounts_user_files(spec).keys() - {"/etc"}:
        body["manage_password"] = False  # or Podman would mount its own files over those of the pod
    optional = {
        "entrypoint": list(spec.command),
        "command": list(spec.args),
        "work_dir": spec.working_dir,
        "pidns": _pid_namespace(spec),
        "ipcns": _HOST if spec.host_ipc else None,
        "devices": [{"path": device} for device in spec.devices],
        "stop_signal": int(signal.Signals[spec.stop_signal]) if spec.stop_signal else 0,
    }
    return body | security_body(spec.security) | {key: value for key, value in optional.items() if value}


def _destination(target: str) -> str:
    """Return the spelling of a mount's target, which Podman compares literally with the paths that it knows."""
    if target in _USER_FILE_TARGETS:
        return f"/{target}"  # or Podman would look up users in the mount's source: see user_files.py
    return str(_SHM) if PurePosixPath(target) == _SHM else target  # or Podman would cover it with its own


def mounts_user_files(spec: ContainerSpec) -> dict[str, str]:
    """Return the sources of the mounts at /etc, /etc/passwd and /etc/group, by target."""
    sources = {posixpath.normpath(each.target): each.source for each in spec.mounts}
    return {target: source for target, source in sources.items() if target in _USER_FILE_TARGETS}


def exec_user_files(inspected: Mapping[str, Any], process: Mapping[str, Any]) -> dict[str, str]:
    """Return a passwd and a group file from which Podman derives the user of the main ``process`` (OCI format)."""
    user, _, group = str(inspected["Config"].get("User") or "").partition(":")
    user, ids = user or "root", process["user"]
    home = next((each.removeprefix("HOME=") for each in process.get("env") or () if each.startswith("HOME=")), "/")
    home = "/" if re.search("[:\n]", home) else home  # only a variable can contain these, and exec keeps variables
    added = inspected["HostConfig"].get("GroupAdd") or ()  # Podman adds these groups itself
    groups = [f"{group}:x:{ids['gid']}:"] if group else []
    groups += [f"g{gid}:x:{gid}:{user}" for gid in ids.get("additionalGids") or () if str(gid) not in added]
    return {"passwd": f"{user}:x:{ids['uid']}:{ids['gid']}::{home}:\n", "group": "\n".join([*groups, ""])}


def _added_by_podman(spec: ContainerSpec) -> list[str]:
    """Return the variables that Podman sets but Kubernetes does not. Kubernetes sets TERM only with a terminal.

    Variables that the image defines are excluded, because Podman would unset those too. The container's own variables
    are added afterwards.
    """
    added = ("container",) if spec.tty else ("container", "TERM")
    return [name for name in added if name not in spec.image_variables]


def lacks_writable_shm(spec: ContainerSpec) -> bool:
    """Return whether Podman 4.9 and later would make /dev/shm read-only along with the root file system.

    Podman's option to prevent that would also add writable file systems at /run, /tmp and /var/tmp.
    """
    return spec.security.read_only_root and not any(PurePosixPath(each.target) == _SHM for each in spec.mounts)


def shm_mount(inspected_infra: Mapping[str, Any]) -> Mount:
    """Return the mount of the pod's shared memory, which Podman keeps next to the infra container's OCI config."""
    source = PurePosixPath(inspected_infra["OCIConfigPath"]).with_name("shm")
    return Mount(source=str(source), target=str(_SHM))


def update_body(limits: ResourceLimits, *, cgroup_v2: bool) -> dict[str, Any]:
    """Return the request body that changes a container's limits.

    Podman 5.4 rebuilds the health check on every update, and rejects a disabled one unless it is disabled again.
    """
    return {**oci_resources(limits, cgroup_v2=cgroup_v2), "no_healthcheck": True}


def in_group(parent: str, *, of_one_pod: bool) -> dict[str, Any]:
    """Return the request fields that place a container in the cgroup of its pod or of all pods.

    Its monitor stays outside, so that it does not compete with containers and Podman's exit commands do not count
    against a pod. Under systemd, our drop-in moves the monitors' scopes out, which keeps them independent of Podman's
    service. Without systemd they stay in that service's cgroup.
    """
    has_drop_in = parent.endswith(".slice") and not of_one_pod
    return {"cgroup_parent": parent} | ({} if has_drop_in else {"cgroups_mode": "no-conmon"})


def image_volume_name(pod_uid: str, volume: str) -> str:
    """Return the name of the container that backs an image volume. Regular container names contain no dot."""
    return f"o8-{pod_uid}.{volume}"


def image_volume_body(sandbox: Sandbox, volume: str, image: str) -> dict[str, Any]:
    """Return the request body for the container that backs an image volume and is never started.

    Podman's API can mount containers but not images, and the container also keeps its image from being removed. It has
    none of our labels, so it does not count as one of the pod's containers. It is removed with the sandbox.
    """
    return {
        "name": image_volume_name(sandbox.pod_uid, volume),
        "pod": sandbox.id,
        "image": image,
        "command": ["none"],  # Podman requires a command, and a data-only image has none
        "image_volume_mode": "ignore",
        "restart_policy": "no",
    }


def _pid_namespace(spec: ContainerSpec) -> dict[str, str] | None:
    if spec.process_namespace:
        return {"nsmode": "container", "value": spec.process_namespace}
    return _HOST if spec.host_pid else None


def container_state(
    inspected: Mapping[str, Any], *, alive: bool, monitor_alive: bool, oom_kills: int | None, killed: bool = False
) -> RuntimeContainer:
    """Convert Podman's inspect output to a container state.

    ``alive`` is whether the process actually exists, and ``killed`` whether we killed it. ``oom_kills`` is its cgroup's
    counter, or None if that could not be read, as when a container exceeds its limit immediately. In that case a
    SIGKILL that we did not send counts as an OOM kill if the container has a memory limit.
    """
    state = inspected["State"]
    labels = inspected["Config"].get("Labels") or {}
    started, finished = parse_time(state.get("StartedAt")), parse_time(state.get("FinishedAt"))
    if started and finished:
        finished = max(started, finished)  # Podman records the start late, possibly after a short process has exited
    host_config = inspected.get("HostConfig") or {}
    limited = bool(host_config.get("Memory"))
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
        process_namespace=(host_config.get("PidMode") or "").partition("container:")[2],
        labels=labels,
    )


def _phase(status: str, started: dt.datetime | None, alive: bool) -> ContainerPhase:
    if status in ("running", "paused", "stopping"):
        return ContainerPhase.RUNNING if alive else ContainerPhase.EXITED
    return ContainerPhase.CREATED if started is None else ContainerPhase.EXITED


def group_sandboxes(
    listed: Sequence[Mapping[str, Any]], states: Mapping[str, RuntimeContainer], pinned: Sequence[Sandbox] = ()
) -> list[Sandbox]:
    """Return the sandboxes in the container list and the ``pinned`` ones, with their containers' ``states``."""
    members: dict[str, list[RuntimeContainer]] = {}
    for item in listed:
        if is_ours(item) and not item["IsInfra"] and item["Id"] in states:
            members.setdefault(item["Pod"], []).append(states[item["Id"]])
    with_infra = [
        listed_sandbox(item["Pod"], item, netns_of(states[item["Id"]]))
        for item in listed
        if is_ours(item) and item["IsInfra"] and item["Id"] in states
    ]
    return [with_containers(sandbox, members.get(sandbox.id, ())) for sandbox in (*with_infra, *pinned)]


def listed_sandbox(sandbox_id: str, item: Mapping[str, Any], netns: str = "") -> Sandbox:
    """Convert Podman's description of a pod or of its infra container."""
    labels, created_at = item["Labels"], parse_time(item["Created"]) or dt.datetime.fromtimestamp(0, dt.UTC)
    return Sandbox(id=sandbox_id, pod_uid=labels[LABEL_POD_UID], labels=labels, netns=netns, created_at=created_at)


def with_containers(sandbox: Sandbox, states: Sequence[RuntimeContainer]) -> Sandbox:
    ordered = tuple(sorted(states, key=lambda state: (state.name, state.attempt)))
    return msgspec.structs.replace(sandbox, containers=ordered)


def netns_of(infra: RuntimeContainer) -> str:
    return f"/proc/{infra.pid}/ns/net" if infra.pid else ""


def is_ours(item: Mapping[str, Any]) -> bool:
    return LABEL_POD_UID in (item.get("Labels") or {})


def stop_signal(inspected: Mapping[str, Any]) -> str:
    """Return the container's stop signal. Podman 4.3 reports a number, and 5.4 a name."""
    return str(inspected["Config"].get("StopSignal") or "SIGTERM")


def signal_number(name: str) -> int | None:
    """Return the number of a signal that Podman reported, or None if Python does not know its name."""
    return int(name) if name.isdecimal() else signal.Signals.__members__.get(name)


def parse_time(text: str | None) -> dt.datetime | None:
    """Parse Go's RFC 3339 time with nanoseconds. Return None for Go's zero time (year 1) or an empty string."""
    if not text or text.startswith("0001-"):
        return None
    return dt.datetime.fromisoformat(_FRACTION.sub(lambda match: f".{match[1]:0<6}", text)).astimezone(dt.UTC)
