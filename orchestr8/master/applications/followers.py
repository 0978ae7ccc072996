"""Update the workloads that follow an application, and name the others that still use an earlier image of it."""

from __future__ import annotations

from collections.abc import Sequence
from shlex import quote

from orchestr8.api.access.rules import Attributes
from orchestr8.api.meta import Object
from orchestr8.api.workloads.jobs import CronJob
from orchestr8.applications.boundary import Ref
from orchestr8.applications.followers import FOLLOWER_KINDS, FOLLOWS, updated_follower
from orchestr8.applications.objects import Document
from orchestr8.applications.plan import object_key
from orchestr8.master.applications.session import ReleaseSession
from orchestr8.master.applications.typed import as_object

_KINDS = ("Deployment", "StatefulSet", "DaemonSet", "CronJob")


async def other_workloads(session: ReleaseSession) -> list[Document]:
    """Return the namespace's other workloads, as far as the requester may list them."""
    found = []
    for kind in _KINDS:
        served = session.target(kind).kind
        if session.may(Attributes("list", served.group, served.plural, namespace=session.namespace)):
            found += await session.list_objects(kind)
    return [each for each in found if object_key(each) != ("Deployment", session.name)]


def follows(workload: Object, name: str) -> bool:
    return workload.kind in FOLLOWER_KINDS and workload.metadata.labels.get(FOLLOWS) == name


def outdated_followers(workloads: Sequence[Document], deployment: Document) -> list[Document]:
    own = (each for each in workloads if follows(as_object(each), object_key(deployment)[1]))
    return [each for each in own if updated_follower(each, deployment) != each]


def stale_image_warnings(workloads: Sequence[Document], session: ReleaseSession, image: str, old: str) -> list[str]:
    """Name the containers that use an earlier build, or the image ``old`` that the release has replaced."""
    builds, warnings = f"localhost/{session.namespace}/{session.name}:", []
    for workload in map(as_object, workloads):
        name = Ref(workload.kind, workload.metadata.name)
        pod = (workload.spec.job_template if isinstance(workload, CronJob) else workload).spec.template.spec
        for container in (*pod.init_containers, *pod.containers):
            used = container.image or ""
            if used != image and (used.startswith(builds) or (old and used == old)):
                warnings.append(
                    f"{name} still uses an earlier image of {session.name}. To update it: orchestr8 set image "
                    f"{quote(str(name))} -n {session.namespace} {quote(container.name)}={quote(image)}"
                )
    return warnings
