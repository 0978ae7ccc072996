"""Choose what a rehearsal copies, so that both the old and the new version can run there. Pure."""

from __future__ import annotations

from orchestr8.applications.boundary import HIDDEN_PROJECT, Ref, Scope, outline_of
from orchestr8.applications.calls import recorded_calls
from orchestr8.applications.clone_mounts import mounted_host_paths, removed_host_paths
from orchestr8.applications.clone_selection import CopiedPart
from orchestr8.applications.plan import WORKLOAD_KINDS
from orchestr8.master.applications.validation import CheckedPlan
from orchestr8.master.state.boundaries import boundaries_in
from orchestr8.store.view import View


def choose_part(view: View, namespace: str, application: str, checked: CheckedPlan) -> CopiedPart:
    calls = recorded_calls(each for key, each in checked.results.items() if key[0] in WORKLOAD_KINDS)
    boundaries = boundaries_in(view, namespace)
    needed = {Ref(*key) for key in checked.results}.union(*(outline_of(each).uses for each in checked.results.values()))
    if (project := Scope(HIDDEN_PROJECT, application)) in (boundaries.owner_of(Ref(*key)) for key in checked.plan.live):
        application, needed = "", needed | boundaries.of(project).members  # the application of this name is a neighbour
    members = CopiedPart(application, calls).members(boundaries)
    added: dict[str, list[str]] = {}
    for kind, name in sorted(needed - members):
        if view.stored(kind, namespace, name) is not None:
            added.setdefault(kind, []).append(name)
    old, new = (
        {key: each["spec"]["template"]["spec"] for key, each in objects.items() if key[0] in WORKLOAD_KINDS}
        for objects in (checked.plan.live, checked.results)
    )
    removed = {path for key, pod in old.items() for path in removed_host_paths(pod, new.get(key, {}))}
    removed.difference_update(*map(mounted_host_paths, new.values()))
    return CopiedPart(application, calls, added, tuple(sorted(removed)))
