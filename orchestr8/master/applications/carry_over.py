"""Before a release replaces a container, carry the files of its anonymous volumes over into claims.

The running version gets the claims first, in a restart of its own. The rehearsal, the restore point, the release
command and an undo then all find the files where they expect them. Every step can be repeated.
"""

from __future__ import annotations

from collections.abc import Iterable
from functools import partial
from shlex import quote

import trio
from msgspec.structs import replace

from orchestr8.api.cluster.node import Node
from orchestr8.api.cluster.upgrade_gate import Feature, describe_missing_upgrade, node_versions
from orchestr8.api.encoding import codec
from orchestr8.api.images.inspection import ImageReport
from orchestr8.api.operation import NOTE, TIMED_OUT
from orchestr8.api.pods.pod import Pod
from orchestr8.api.storage.claim import PersistentVolumeClaim
from orchestr8.api.storage.volume import SELECTED_NODE, node_of
from orchestr8.api.workloads.replicas import Deployment
from orchestr8.applications.followers import updated_follower
from orchestr8.applications.image_volumes import (
    candidate_names,
    declared_paths,
    ephemeral_paths,
    mounts_by_path,
    record_paths,
    volume_paths,
)
from orchestr8.applications.objects import (
    ApplicationVolume,
    Document,
    annotations_of,
    claim_name,
    main_container,
    set_annotation,
)
from orchestr8.applications.plan import Removal
from orchestr8.applications.update import CLAIM, with_volume
from orchestr8.errors import Conflict, Unavailable
from orchestr8.master.apiserver.admission.unclaimed_files import (
    anonymous_volumes,
    container_name,
    describe_discarding,
    describe_files,
    is_main_deployment,
    save_command,
    workers_of,
)
from orchestr8.master.apiserver.deps import PlannedRestart
from orchestr8.master.applications.inspection import Inspection, InspectionPlace, inspect_images
from orchestr8.master.applications.session import ReleaseSession
from orchestr8.master.applications.typed import as_type
from orchestr8.master.applications.validation import CheckedPlan
from orchestr8.master.applications.waiting import WorkloadWaiter
from orchestr8.master.operations.requested import OperationFailed
from orchestr8.master.state.batches import TransactionStep, put
from orchestr8.master.storage.transfer.sources import present_volume
from orchestr8.rpc.methods.volumes import ANONYMOUS_KEEP, CARRIED_FROM, AnonymousVolume, KeepRequest

_BIND_SECONDS, _NODE_SECONDS = 60.0, 30.0
_GIB = 1 << 30


async def carry_over_files(session: ReleaseSession, checked: CheckedPlan) -> bool:
    """Return whether the Deployment has changed, so that the plan is outdated. Raises OperationFailed."""
    key = checked.plan.main_key
    live = session.view.get(Deployment, session.namespace, key[1])
    if live is None or not is_main_deployment(live):
        return False
    planned = checked.results[key]
    ignored = ephemeral_paths(planned)
    for worker in workers_of(session.view, live):
        if updated_follower(document := codec.to_builtins(worker), planned) != document:
            for pod, each in await _find_volumes(session, worker, ignored):
                if each.has_own_files:
                    raise _refusal(pod, each.path, save_command(pod, worker, each.path))
    if not checked.changes_pods(key):
        return False
    found = await _find_volumes(session, live, [*ignored, *mounts_by_path(main_container(codec.to_builtins(live)))])
    volumes, pods = [], {pod.metadata.uid: pod for pod, _ in found}
    is_shared = max(len(pods), live.spec.replicas or 0, as_type(Deployment, planned).spec.replicas or 0) > 1
    for pod, each in found:
        volume, is_planned = _volume_for(session, planned, each)
        if obstacle := await _find_obstacle(session, checked, pod, volume, is_shared=is_shared):
            if each.has_own_files:
                raise _refusal(pod, each.path, obstacle)
        elif each.has_own_files or is_planned:  # its first file may arrive before the pod stops
            volumes.append(volume)
    if volumes:
        await _carry_over(session, found[0][0], volumes, [each.path for _, each in found], ignored)
    return bool(volumes)


def _refusal(pod: Pod, path: str, remedy: str) -> OperationFailed:
    hint = f"to keep them, {remedy}. {describe_discarding(path)}"
    return OperationFailed(f"nothing was deployed, because {describe_files(pod, path)}", hint, Conflict.code)


async def _find_volumes(
    session: ReleaseSession, deployment: Deployment, ignored: list[str]
) -> list[tuple[Pod, AnonymousVolume]]:
    found = []
    for pod, volumes in await anonymous_volumes(session.deps, deployment, ignored):
        if volumes is None:
            await _check_image(session, pod, container_name(deployment), ignored)
        found += [(pod, each) for each in volumes or ()]
    return found


async def _check_image(session: ReleaseSession, pod: Pod, name: str, ignored: list[str]) -> None:
    """If the node has not listed the pod's files, refuse unless its image has no VOLUME to lose."""
    spec, node = codec.to_builtins(pod.spec), pod.spec.node_name or ""
    container = next((each for each in spec["containers"] if each["name"] == name), spec["containers"][0])
    request = Inspection(container["image"], "Never", InspectionPlace(node))
    report = (await inspect_images(session, [request])).get(request)
    declared = volume_paths(report.volumes) if isinstance(report, ImageReport) else []
    for path in sorted({*declared} - {*ignored, *mounts_by_path(container)}):
        outdated = describe_missing_upgrade(Feature.CARRY_OVER, node_versions([session.view.get(Node, "", node)]))
        raise OperationFailed(
            f"nothing was deployed, because pod {pod.metadata.name} may have files in {path}, a VOLUME of its image "
            f"that has no claim, and node {node} cannot carry them over",
            f"{outdated or 'deploy again once that node responds'}. {describe_discarding(path)}",
            Conflict.code,
        )


def _volume_for(session: ReleaseSession, planned: Document, found: AnonymousVolume) -> tuple[ApplicationVolume, bool]:
    """Return the volume that is to get the files, and whether the release would mount it anyway."""
    app, mount = session.request.application, mounts_by_path(main_container(planned)).get(found.path)
    is_planned = mount is not None and "subPath" not in mount
    name = mount["name"] if mount and is_planned else candidate_names(app.name, found.path)[1]
    given = (each for each in (app.volume, *(app.edit.volumes if app.edit else ())) if each)
    chosen = next((each for each in given if volume_paths([each.path]) == [found.path]), ApplicationVolume(path=""))
    size = chosen.size or f"{2 * found.size_bytes // _GIB + 1}Gi"
    return replace(chosen, path=found.path, name=name, size=size), is_planned


async def _find_obstacle(
    session: ReleaseSession, checked: CheckedPlan, pod: Pod, volume: ApplicationVolume, *, is_shared: bool
) -> str:
    """Return what the user must do before the files can be carried over, or ""."""
    name, where = claim_name(session.name, volume), f"-n {session.namespace}"
    if is_shared:
        return (
            f"save each pod's files as in `orchestr8 cp {where} {quote(pod.metadata.name)}:{quote(volume.path)} "
            f"./saved`, run `orchestr8 scale deploy/{quote(session.name)} {where} --replicas 1`, and deploy with one "
            "replica, whose files are carried over"
        )
    if pod.spec.host_users is False:  # nodes do not fill the volumes of such a pod
        return save_command(pod, codec.from_builtins("Deployment", checked.plan.main_deployment()), volume.path)
    claim = await session.find(CLAIM, name)
    if name in checked.restored or (claim and annotations_of(claim).get(CARRIED_FROM) != pod.metadata.uid):
        return (
            f"deploy with `--volume {quote(volume.name[:50])}-2:{quote(volume.path)}`, because the claim {name} has "
            "other data"
        )
    return ""


async def _carry_over(
    session: ReleaseSession, pod: Pod, volumes: list[ApplicationVolume], declared: list[str], ephemeral: list[str]
) -> None:
    def with_claims(deployment: Document) -> Document:
        for each in volumes:
            _, deployment = with_volume(each, None, deployment)
        record_paths(deployment, [*declared_paths(deployment), *declared], ephemeral)
        return deployment

    live = await session.client.request("GET", session.target("Deployment", session.name))
    claims = [await _create_claim(session, pod, each, live) for each in volumes]
    step = TransactionStep((), (put(codec.from_builtins("Deployment", await session.validate(with_claims(live)))),))
    await session.deps.check_restart(session.deps, PlannedRestart([pod], session.run.requester, lambda view: step))
    await _keep(session, pod, main_container(live)["name"], zip(volumes, claims, strict=True))
    await session.change("Deployment", session.name, with_claims)
    for each in volumes:
        session.run.print(
            NOTE, f"Carrying the files in {each.path} over into the claim {claim_name(session.name, each)}"
        )
    session.start_timeout(_BIND_SECONDS)
    await WorkloadWaiter(session).wait(("Deployment", session.name))


async def _create_claim(session: ReleaseSession, pod: Pod, volume: ApplicationVolume, deployment: Document) -> Document:
    """Return the claim once its volume is on the pod's node, where the files are."""
    name, node = claim_name(session.name, volume), pod.spec.node_name or ""
    if (claim := await session.find(CLAIM, name)) is None:
        claim, _ = with_volume(volume, None, deployment)
        for key, value in ((SELECTED_NODE, node), (CARRIED_FROM, pod.metadata.uid)):
            set_annotation(claim, key, value)
        claim = await session.write(claim)
        session.print_change((CLAIM, name), "created")
    find = partial(present_volume, namespace=session.namespace, claim=name)
    with trio.move_on_after(_BIND_SECONDS):
        while find(session.view) is None:
            await session.pause(f"creating the claim {name}")
    if (bound := find(session.view)) is None or node_of(bound) != node or not bound.spec.local:
        await session.delete(Removal.of(claim))
        raise OperationFailed(
            f"nothing was deployed, because the files in {volume.path} need a volume on the disk of node {node}, and "
            f"the claim {name} got none",
            f"free some space there, or deploy with `--volume {quote(volume.name)}:{quote(volume.path)} "
            "--storage-class local`",
            TIMED_OUT if bound is None else Conflict.code,
        )
    return claim


async def _keep(
    session: ReleaseSession, pod: Pod, container: str, claims: Iterable[tuple[ApplicationVolume, Document]]
) -> None:
    node = pod.spec.node_name or ""
    try:
        for volume, claim in claims:
            request = KeepRequest(
                pod.metadata.uid, container, volume.path, as_type(PersistentVolumeClaim, claim).metadata.uid
            )
            with trio.fail_after(_NODE_SECONDS):
                async with ANONYMOUS_KEEP.open_on(session.deps.sessions, node, request) as stream:
                    await stream.receive()
    except (trio.TooSlowError, trio.EndOfChannel) as error:
        raise Unavailable(f"node {node} did not confirm that it keeps the files of pod {pod.metadata.name}") from error
