"""Stop a followed tag from moving a PostgreSQL server to another C library (applications/c_library.py)."""

from __future__ import annotations

from contextlib import suppress

from orchestr8.api.encoding import codec
from orchestr8.api.operation import REHEARSAL_IMPOSSIBLE
from orchestr8.api.pods.container import Container
from orchestr8.api.pods.pod import Pod
from orchestr8.applications.c_library import describe_libraries, probe_pod
from orchestr8.applications.followed_images import runs_postgres
from orchestr8.applications.images import inspection_spec
from orchestr8.applications.objects import Document
from orchestr8.applications.plan import ReleasePlan, object_key
from orchestr8.errors import Conflict, Orchestr8Error
from orchestr8.master.applications.pods import Workload, find_workload, newest_pods
from orchestr8.master.applications.session import ReleaseSession
from orchestr8.master.applications.typed import as_object, as_type
from orchestr8.master.operations.requested import OperationFailed, is_transient

_PROBE_SECONDS = 120.0
_LOG_BYTES = 16_384
_HINT = (
    "use a tag that names the present base system, such as postgres:17-bookworm. To move anyway, name the new image "
    "yourself, and then run REINDEX DATABASE in every database"
)


async def check_c_libraries(session: ReleaseSession, plan: ReleasePlan) -> None:
    """Raise OperationFailed unless each server whose tag gets a new digest is known to keep its libraries."""
    if not session.follows_images or session.request.again:
        return
    for planned in (each for each in plan.workloads if each.key in plan.live and each.key[0] != "Job"):
        live = plan.live[planned.key]
        manifest: Workload = codec.from_builtins(planned.key[0], planned.objects[-1])
        wanted = {each.name: each.image or "" for each in manifest.spec.template.spec.containers}
        for container in as_object(live).spec.template.spec.containers:
            old, new = container.image, wanted.get(container.name, container.image)
            is_moved = old != new and old.partition("@")[0] == new.partition("@")[0]
            if is_moved and runs_postgres(live, codec.to_builtins(container)):
                await _compare(session, live, container, new)


async def _compare(session: ReleaseSession, live: Document, container: Container, new: str) -> None:
    (kind, name), tag, old = object_key(live), new.partition("@")[0], container.image or ""
    workload = find_workload(session.view, session.namespace, (kind, name))
    pod = next(
        (each for each in (newest_pods(session.view, workload) if workload else ()) if each.spec.node_name), None
    )
    # The node's copy of the tag may have moved since the server started.
    statuses = (each for each in (pod.status.container_statuses if pod else ()) if each.name == container.name)
    if "@" not in old and (running := next((each.image_id for each in statuses if "@" in (each.image_id or "")), "")):
        old = running
    if old.partition("@")[2] == new.partition("@")[2]:
        return
    found = await _probe(session, {"old": old, "new": new}, live, pod)
    if len(found) < 2:
        message = f"cannot compare the C libraries of the present and the new {tag}, so {name} was not updated"
        raise OperationFailed(message, f"orchestr8 events -n {session.namespace}", REHEARSAL_IMPOSSIBLE)
    if found["old"] != found["new"] or not found["old"]:
        before, after = (found[each] or "an unknown C library" for each in ("old", "new"))
        message = (
            f"{tag} has moved from {before} to {after}, which may sort text differently and so corrupt the indexes of "
            f"{name}. It was not updated"
        )
        raise OperationFailed(message, _HINT, Conflict.code)


async def _probe(session: ReleaseSession, images: dict[str, str], live: Document, server: Pod | None) -> dict[str, str]:
    """Return the libraries of each image that could be examined. The server's node has its image and architecture."""
    spec = inspection_spec(live) | ({"nodeName": server.spec.node_name} if server else {})
    document, name, found = probe_pod(images, spec), "", {}
    for each in document["spec"]["containers"]:  # a quota may require them
        each["resources"] = {"requests": {"cpu": "1m", "memory": "1Mi"}, "limits": {"cpu": "500m", "memory": "64Mi"}}
    try:
        name = as_type(Pod, await session.write(session.owned(document))).metadata.name
        await session.deps.store.read_barrier()
        session.start_timeout(_PROBE_SECONDS)
        while (pod := session.view.get(Pod, session.namespace, name)) and not (pod.has_finished or session.is_overdue):
            await session.pause("comparing the C libraries", 0.2)
        for container in images if pod and pod.has_finished else ():
            with suppress(Orchestr8Error):
                log = await session.client.read_log(
                    session.namespace, name, container=container, limitBytes=str(_LOG_BYTES)
                )
                found[container] = describe_libraries(log.decode(errors="replace"))
    except Orchestr8Error as error:
        if name or is_transient(error):
            raise
        session.warn(f"cannot create a pod: {error.message}")
    finally:
        if name:
            await session.clean_up_pod(name)
    return found
