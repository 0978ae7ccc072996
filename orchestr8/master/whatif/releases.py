"""Simulate the release that follows an edit of an Application, by writing its plan to the copy of the state."""

from __future__ import annotations

from orchestr8.api.application import SpecOnlyOptions
from orchestr8.applications.edited_fields import with_fields
from orchestr8.applications.plan import object_key
from orchestr8.applications.spec import differing_fields, synchronized
from orchestr8.applications.unshown_options import UnshownOptions
from orchestr8.master.access.application_writers import sealed_writer
from orchestr8.master.access.identity import Identity
from orchestr8.master.applications.applying import apply_object
from orchestr8.master.applications.edit_requests import release_for_edit
from orchestr8.master.applications.observed import ObservedApplication
from orchestr8.master.applications.pasted_files import read_pasted
from orchestr8.master.applications.planners.inputs import PlannerInputs
from orchestr8.master.applications.planners.selection import ingress_of, planner_for
from orchestr8.master.applications.requester import RequesterApi
from orchestr8.master.state.application_members import find_application
from orchestr8.master.whatif.outcome import TrialFindings
from orchestr8.master.whatif.simulation import Trial


async def release_edit(trial: Trial, namespace: str, name: str, caller: Identity, findings: TrialFindings) -> None:
    """Raise the Orchestr8Error with which the release would fail before it changes anything."""
    view = trial.view()
    app, seen = find_application(view, namespace, name), ObservedApplication(view, namespace, name)
    if app is None or not app.has_new_spec:
        return
    writer = sealed_writer(view, app)
    spec = with_fields(synchronized(app.spec, seen.spec), app.spec, (writer and writer.own_fields(app)) or ())
    live = SpecOnlyOptions.of(spec).put_into(seen.spec)
    if seen.workloads and not differing_fields(spec, live):
        return
    if spec.source.git:
        findings.branch_releases += 1
        findings.notes.append(f"The pods of {name} depend on the files in its branch, so they are not simulated")
        return
    api = RequesterApi(trial.deps, caller, namespace)
    request = release_for_edit(seen, spec, live, UnshownOptions(), await read_pasted(api, spec.source))
    inputs = PlannerInputs(random=trial.deps.names.random_bytes(32).hex(), ingress=ingress_of(request))
    planner = planner_for(api, request, inputs)
    plan = await planner.prepare(None)
    checked = await planner.check(plan)
    for removal in plan.replaced:
        await api.delete(removal)
    await trial.settle(0)
    for document in plan.objects:
        await trial.checkpoint()
        if checked.action(key := object_key(document)) == "keep":
            continue
        if key in plan.applied:
            await apply_object(api, document, await api.find(*key), dry_run=False)
        else:
            await api.write(document)
    for removal in plan.leftovers:
        await api.delete(removal)
