"""Plan new digests or host names for a project or a database. Without a project's files, this edits its objects."""

from __future__ import annotations

import copy
from collections.abc import Iterable, Sequence

from msgspec.structs import replace

from orchestr8.api.apply.last_applied import last_applied
from orchestr8.api.well_known import CHANGE_CAUSE
from orchestr8.api.workloads.revision_list import RELEASED_AT, RELEASED_BY
from orchestr8.applications.databases.objects import DATABASE_LABEL
from orchestr8.applications.followed_images import with_update
from orchestr8.applications.hosts import HostChange, main_host, with_hosts
from orchestr8.applications.image_volumes import mounts_by_path, volume_paths
from orchestr8.applications.objects import Document, annotations_of
from orchestr8.applications.plan import COMPLETED, Dependency, PlannedWorkload, ReleasePlan, Removal, images_of
from orchestr8.master.applications.facts import find_image_facts
from orchestr8.master.applications.planners.stored_plan import StoredPlanner
from orchestr8.master.applications.planners.undo_schedules import project_undo_steps
from orchestr8.master.applications.session import ReleaseSession
from orchestr8.master.applications.state import ReleaseState, UndoStep
from orchestr8.master.applications.typed import as_object
from orchestr8.master.operations.requested import OperationFailed
from orchestr8.master.state.application_members import ApplicationMembers


def _check_no_new_volume(namespace: str, workload: Document, image: str, declared: Sequence[str]) -> None:
    """Only a conversion of the project's files can give a VOLUME its claim."""
    for container in workload["spec"]["template"]["spec"]["containers"]:
        if container["image"] == image and (paths := sorted({*volume_paths(declared)} - {*mounts_by_path(container)})):
            raise OperationFailed(
                f"the new image of {container['name']} keeps data in the VOLUME {', '.join(paths)}, which has no claim",
                "list that path under the service's `volumes` and deploy, so that the next update succeeds. To update "
                f"now, run this beside the Compose file: orchestr8 compose up --pull always -n {namespace}",
            )


class LiveProjectPlanner(StoredPlanner):
    async def prepare(self, session: ReleaseSession | None) -> ReleasePlan:
        """A Job with a new image may be a migration, so it runs again before the servers change."""
        request = self.request
        members = ApplicationMembers(self.api.view, self.api.namespace, request.application.name)
        main = next((each.metadata.name for each in members.workloads if each.kind == "Deployment"), "")
        workloads = list[PlannedWorkload]()
        jobs = list[Dependency]()
        oldest_first = sorted(members.workloads, key=lambda each: (each.kind != "Job", each.metadata.created_seconds))
        for kind, name in ((each.kind, each.metadata.name) for each in (*members.unshared_databases, *oldest_first)):
            if (live := await self.api.find(kind, name)) is None:
                continue
            new = with_update((kind == "Job" and last_applied(live)) or live, request.images)
            for image in (added := sorted({*images_of(new)} - {*images_of(live)})):
                assert session is not None, "users cannot request an update, so it has no preview"
                stamp = {RELEASED_BY: session.run.operation.name, RELEASED_AT: session.deps.clock.now().isoformat()}
                facts = await find_image_facts(session, replace(request.application, image=image), live)  # pulls it
                if facts is not None and DATABASE_LABEL not in as_object(live).metadata.labels:
                    _check_no_new_volume(session.namespace, new, image, facts.volumes)
                new["metadata"]["annotations"] = annotations_of(new) | stamp | {CHANGE_CAUSE: request.change_cause}
            if added or name == main:
                replaces = [Removal.of(live)] if kind == "Job" else []
                workloads.append(PlannedWorkload(title=name, objects=[new], depends_on=[*jobs], replaces=replaces))
                jobs += (Dependency(name, (kind, name), condition=COMPLETED) for _ in replaces)
        plan = ReleasePlan(workloads=workloads, main=main, applied=frozenset(each.workload for each in jobs))
        plan = await self._with_site_choice(replace(plan, hosts=HostChange.of(request.application)))
        image = min(request.images.values() or images_of(workloads[0].objects[-1] if workloads else None), default="")
        self.inputs = replace(self.inputs, image=image, project=plan)
        return await self.plan()

    async def plan(self) -> ReleasePlan:
        plan = self.stored_plan
        keys = [("Ingress", self.inputs.ingress), *(each.key for each in plan.workloads)]
        live = {key: found for key in keys if (found := await self.api.find(*key))}
        workloads = []
        for each in plan.workloads:
            document = planned = each.objects[-1]
            if each.key in live and each.key not in plan.applied:
                document = with_update(live[each.key], self.request.images)
                if document != live[each.key]:
                    stamp = {name: annotations_of(planned)[name] for name in (RELEASED_BY, RELEASED_AT, CHANGE_CAUSE)}
                    document["metadata"]["annotations"] = annotations_of(document) | stamp
                    if document["spec"].get("replicas") == 0:  # the release has stopped it for its command
                        document["spec"]["replicas"] = planned["spec"]["replicas"]
            workloads.append(replace(each, objects=[document]))
        for removal in plan.leftovers:
            if found := await self.api.find(removal.kind, removal.name):
                live[removal.kind, removal.name] = found
        site = []
        if any(plan.hosts) and (ingress := live.get(("Ingress", self.inputs.ingress))):
            site = [with_hosts(copy.deepcopy(ingress), main_host(plan.hosts, ingress), plan.hosts)]
        return replace(plan, workloads=workloads, site=site, live=live)

    def undo_steps(self, state: ReleaseState) -> Iterable[UndoStep]:
        """A new Job stays, because the next update copies it."""
        return project_undo_steps(self.request.application, self.stored_plan, state, removable=())
