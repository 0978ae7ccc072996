"""Put one object back as it was before a release, without discarding what other clients have changed."""

from __future__ import annotations

import copy
from contextlib import suppress

from orchestr8.api.apply.last_applied import LAST_APPLIED, last_applied
from orchestr8.api.patch import MERGE_PATCH
from orchestr8.api.well_known import NON_REVISION_ANNOTATIONS
from orchestr8.api.workloads.revision_list import RELEASE_OUTCOME, revisions_among
from orchestr8.applications.hosts import reverted_ingress
from orchestr8.applications.objects import Document, annotations_of, set_annotation
from orchestr8.applications.plan import Removal
from orchestr8.applications.update import added_port_name
from orchestr8.manifests.export import as_manifest
from orchestr8.master.apiserver.object_client import RequestRejected
from orchestr8.master.applications.applying import apply_object
from orchestr8.master.applications.session import ReleaseSession
from orchestr8.master.applications.state import ReleaseState
from orchestr8.master.applications.writing import remove_objects


async def mark_revision(session: ReleaseSession, deployment: Document, annotation: str, suffix: str = "") -> None:
    """Annotate the ReplicaSet that has this pod template with its revision number, if the requester may do so."""
    with suppress(RequestRejected):
        selector = ",".join(map("=".join, deployment["spec"]["selector"].get("matchLabels", {}).items()))
        sets = await session.list_objects("ReplicaSet", labelSelector=selector)
        for each in revisions_among(deployment, sets).values():
            if each.template == deployment["spec"]["template"]:
                mark = {"metadata": {"annotations": {annotation: f"{each.number}{suffix}"}}}
                target = session.target("ReplicaSet", each.metadata["name"])
                await session.client.request("PATCH", target, mark, MERGE_PATCH)


async def restore_object(session: ReleaseSession, previous: Document, state: ReleaseState) -> None:
    kind, name = previous["kind"], previous["metadata"]["name"]
    is_applied = state.project is not None and (kind, name) in state.project.applied
    is_scaled = state.stops_pods or session.request.application.replicas is not None
    current = await session.find(kind, name)
    # A release that sets no new number keeps the one that a user has chosen meanwhile.
    if is_applied and state.project and kind == "Deployment":
        planned = state.project.workload((kind, name)).objects[-1]["spec"]["replicas"]
        is_scaled = current is not None and current["spec"]["replicas"] in (0, planned)
        # A stopped service stays started, because a user's `scale` to the same number has left no trace.
        is_scaled &= bool(previous["spec"]["replicas"])
    has_set_replicas = is_scaled and (is_applied or name == state.main)
    if edit := session.request.application.edit:
        has_set_replicas |= any(each.name == name for each in edit.workers)
    if (
        state.project
        and Removal.of(previous) in state.project.replaced
        and (current is None or "deletionTimestamp" in current["metadata"])
    ):
        await remove_objects(session, [Removal.of(previous)])
        await _create_again(session, previous)
        return

    def restore(live: Document) -> Document:
        if live["metadata"]["uid"] != previous["metadata"]["uid"]:
            return live
        if kind == "Service" and not state.project:
            return _without_added_ports(live, previous)
        if kind == "Ingress" and not is_applied:
            if (reverted := reverted_ingress(live, previous, state.hosts)) is None:
                session.warn(f"the host names were not restored, because another client has changed ingress/{name}")
            return reverted or live
        restored = restored_object(live, previous)
        if kind == "Deployment" and not has_set_replicas:
            restored["spec"]["replicas"] = live["spec"]["replicas"]
        if is_applied:  # the next release removes the fields that this manifest has and its own lacks
            set_annotation(restored, LAST_APPLIED, annotations_of(previous).get(LAST_APPLIED, ""))
        return restored

    await session.change(kind, name, restore)
    is_restarted = kind == "Deployment" and (kind, name) in state.restarted
    if is_restarted and current is not None and current["spec"]["template"] != previous["spec"]["template"]:
        outcome = ":cancelled" if session.run.operation.spec.cancel else ":failed"
        await mark_revision(session, current, RELEASE_OUTCOME, outcome)


async def _create_again(session: ReleaseSession, previous: Document) -> None:
    """Bring back an object that the release has replaced. A finished Job must not run again."""
    if previous["kind"] != "Job" or previous.get("status", {}).get("active"):
        manifest = (previous["kind"] == "Job" and last_applied(previous)) or as_manifest(previous)
        await apply_object(session, manifest, None, dry_run=False)


def _without_added_ports(live: Document, previous: Document) -> Document:
    """A release only adds a port to a Service, so any other difference is the work of another client."""
    earlier = {each["port"] for each in previous["spec"].get("ports", ())}
    ports = live["spec"].get("ports", ())
    kept = [each for each in ports if each["port"] in earlier or each.get("name") != added_port_name(each["port"])]
    return live | {"spec": live["spec"] | {"ports": kept}} if kept else live


def restored_object(live: Document, previous: Document) -> Document:
    """Return the live object with its earlier content and annotations, except for those of the controllers."""
    kept = {
        key: text for key, text in live["metadata"].get("annotations", {}).items() if key in NON_REVISION_ANNOTATIONS
    }
    earlier = previous["metadata"].get("annotations", {})
    annotations = kept | {key: text for key, text in earlier.items() if key not in NON_REVISION_ANNOTATIONS}
    metadata = {key: value for key, value in live["metadata"].items() if key != "annotations"}
    content = {key: copy.deepcopy(value) for key, value in previous.items() if key != "status"}
    status = {"status": live["status"]} if "status" in live else {}
    return content | status | {"metadata": metadata | ({"annotations": annotations} if annotations else {})}
