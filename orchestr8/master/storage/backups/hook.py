"""Runs a claim's backup command, such as pg_dump, in a pod that mounts the claim.

The command's output is discarded, because it may contain data or passwords and errors end up in events.
"""

from __future__ import annotations

from contextlib import suppress
from shlex import quote

import trio

from orchestr8.api.pods.pod import Pod
from orchestr8.api.pods.volume_claims import is_mount_pod
from orchestr8.api.storage.backup_policy import COMMAND, CONTAINER, BackupPolicy
from orchestr8.api.storage.claim import PersistentVolumeClaim
from orchestr8.errors import BadRequest, Unavailable
from orchestr8.master.apiserver.audit import AuditEntry
from orchestr8.master.apiserver.deps import FeatureDeps
from orchestr8.master.apiserver.own_routes import OWN_API
from orchestr8.rpc.methods.workers import POD_EXEC, ExecParams, ProcessOutput
from orchestr8.store.view import View

_COMMAND_SECONDS = 3_600.0
BACKUP_USER = "system:volume-backup"


def choose_container(view: View, claim: PersistentVolumeClaim, wanted: str) -> tuple[Pod, str] | None:
    """Return the pod and container for the command, or None if no pod uses the claim, whose files are then at rest.

    Raises Unavailable if pods use the claim but none can run the command.
    """
    mounts = [
        (pod, names)
        for pod in view.list(Pod, claim.metadata.namespace)
        if pod.spec.node_name
        and not (pod.has_finished or is_mount_pod(pod))
        and (names := volume_names(pod, claim.metadata.name))
    ]
    for pod, names in sorted(mounts, key=lambda each: (not each[0].is_ready, each[0].metadata.name)):
        statuses = (*pod.status.container_statuses, *pod.status.init_container_statuses)
        running = {each.name for each in statuses if each.state is not None and each.state.running is not None}
        for container in (*pod.spec.containers, *pod.spec.init_containers):
            has_mount = any(mount.name in names for mount in container.volume_mounts)
            if container.name == wanted if wanted else has_mount:
                if container.name in running:
                    return pod, container.name
                break  # another container of this pod would have different programs
    if not mounts:
        return None
    which = f'container "{wanted}"' if wanted else "the container that mounts the claim"
    raise Unavailable(
        f"cannot run the backup command, because {which} is not running in pod {mounts[0][0].metadata.name}: check "
        f"the pod and the claim's annotation {CONTAINER}"
    )


async def run_command(
    deps: FeatureDeps, claim: PersistentVolumeClaim, pod: Pod, container: str, policy: BackupPolicy
) -> None:
    """Run the command to its end. Raises BadRequest or Unavailable unless it exits with code 0."""
    subject = f"the backup command in pod {pod.metadata.name}, container {container},"
    audit_exec(deps, BACKUP_USER, pod, f"volumes/{claim.metadata.namespace}/{claim.metadata.name}/backups")
    code = None
    with trio.move_on_after(_COMMAND_SECONDS) as timeout:
        code = await run_silently(deps, pod, container, policy.command)
    if code is None:
        why = "did not finish within an hour" if timeout.cancelled_caught else "could not start or was interrupted"
        raise Unavailable(f"{subject} {why}: check the pod and the claim's annotation {COMMAND}")
    if code != 0:
        raise BadRequest(
            f"{subject} exited with code {code}: to see its output, run the command from the claim's annotation "
            f"{COMMAND} with `orchestr8 exec {quote(pod.metadata.name)} -n {pod.metadata.namespace} -c "
            f"{quote(container)} -- ...`"
        )


async def run_silently(deps: FeatureDeps, pod: Pod, container: str, command: tuple[str, ...]) -> int | None:
    """Return the command's exit code, or None if it could not start or was interrupted."""
    params = ExecParams(uid=pod.metadata.uid, container=container, command=command, stdout=False, stderr=False)
    message = ProcessOutput()
    with suppress(trio.EndOfChannel):
        async with POD_EXEC.open_on(deps.sessions, pod.spec.node_name or "", params) as stream:
            while (message := await stream.receive()).channel:
                pass
    return message.exit_code


def audit_exec(deps: FeatureDeps, user: str, pod: Pod, route: str) -> None:
    """Record a command like the start of an exec through the API. ``route`` names the work that runs it."""
    if deps.audit is None:
        return
    entry = AuditEntry(
        time=deps.clock.now(),
        id=deps.names.uid(),
        user=user,
        address="",
        verb="create",
        resource="pods/exec",
        namespace=pod.metadata.namespace,
        name=pod.metadata.name,
        path=OWN_API + route,
        code=101,
        revision=deps.store.revision,
    )
    deps.audit.record(entry)


def volume_names(pod: Pod, claim: str) -> set[str]:
    """Return the names under which the pod refers to the claim."""
    return {
        volume.name
        for volume in pod.spec.volumes
        if (volume.persistent_volume_claim is not None and volume.persistent_volume_claim.claim_name == claim)
        or (volume.ephemeral is not None and f"{pod.metadata.name}-{volume.name}" == claim)
    }
