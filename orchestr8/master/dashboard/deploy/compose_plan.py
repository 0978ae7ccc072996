"""The child process that plans a pasted Compose file. It reads a ComposeRequest and writes a plan or an error."""

from __future__ import annotations

import signal
import sys
from collections.abc import Iterator
from dataclasses import replace

import msgspec

from orchestr8.api.apply.last_applied import last_applied, with_last_applied
from orchestr8.api.images.inspection import inspection_pods
from orchestr8.applications.hosts import HostChange, host_warnings, main_host
from orchestr8.applications.objects import normalize_host
from orchestr8.applications.update import CLAIM
from orchestr8.compose import frontend
from orchestr8.compose.cluster_inputs import ClusterInputs, volume_paths
from orchestr8.compose.convert import ConvertedProject, convert
from orchestr8.compose.file_versions import files_of_revisions
from orchestr8.compose.inputs_digest import recorded_key
from orchestr8.compose.live import annotation, recorded_state, service_of, services_in
from orchestr8.compose.objects import SPEC_DIGEST, claims_in, label_value, new_object
from orchestr8.compose.pasted import NO_BIND_SOURCES, load_pasted
from orchestr8.errors import BadRequest, Conflict, Orchestr8Error
from orchestr8.master.dashboard.deploy.messages import (
    ComposeRequest,
    Dependency,
    DeployPlan,
    DeployStep,
    Document,
    write_step,
)

_INSPECTION_SECONDS = 600


class _Planner:
    def __init__(self, request: ComposeRequest) -> None:
        self._form, self._namespace = request.form, request.namespace
        self._project = load_pasted(self._form.name, self._form.text, self._form.variables)
        self._live = {_key(each): each for each in request.live}
        self._workloads = [each for each in request.live if _is_workload(each)]
        self._digest_key = recorded_key(self._project.name, request.live, request.new_key)
        self._files_of_revisions = files_of_revisions(request.revisions)
        names = frontend.object_names(self._project).items()
        self._site = {kind: self._live[kind, name] for kind, name in names if (kind, name) in self._live}
        self._hosts = HostChange(normalize_host(self._form.host))

    def plan(self) -> DeployPlan:
        if chosen := self._choose_frontend():
            self._project = frontend.without_proxy_ports(self._project, chosen)
        conversion = convert(self._project, NO_BIND_SOURCES, self._cluster_inputs())
        frontend.use_rolling_updates(self._project, chosen, conversion)
        plan = DeployPlan(list(self._steps(conversion)), warnings=[*conversion.warnings, *self._warnings(conversion)])
        if chosen:
            site = frontend.frontend_objects(
                self._project, conversion, chosen, self._namespace, self._hosts, self._site
            )
            plan.warnings += host_warnings(self._hosts, self._site.get("Ingress"), site)
            plan.steps += map(write_step, site)
            plan.host = chosen.host
        images = {
            container["image"]: "Never" if container["imagePullPolicy"] == "Never" else "IfNotPresent"
            for objects in conversion.services.values()
            for container in _containers(objects[-1])
        }
        if images.keys() - self._form.image_volumes.keys():
            spec = {"activeDeadlineSeconds": _INSPECTION_SECONDS}
            plan.inspection_pods = list(inspection_pods(list(images.items()), {}, spec))
        return plan

    def _choose_frontend(self) -> frontend.Frontend | None:
        form = self._form
        host = main_host(self._hosts, self._site.get("Ingress"))
        if not host:
            if form.service or form.port:
                raise BadRequest("Service and Port select the target of a host name: enter one, or clear both fields")
            return None
        try:
            return frontend.choose_frontend(self._project, host, form.service, form.port, self._site.get("Service"))
        except BadRequest as error:
            names = ", ".join(self._project.services)
            raise BadRequest(f"Enter the Service (one of {names}) and the Port that serve {host}") from error

    def _cluster_inputs(self) -> ClusterInputs:
        claims = [each for each in self._live.values() if each["kind"] == CLAIM]
        state = recorded_state(self._project, self._workloads, claims)
        existing = {name for each in self._workloads for name in services_in(each["spec"]["template"])}
        volumes = dict(state.image_volumes)
        for name, service in self._project.services.items():
            if label_value(name) in existing and name not in volumes:
                raise Conflict(f"{name} may have data outside its claims: update it once with `orchestr8 compose up`")
            if service.get("image") in self._form.image_volumes:
                volumes[name] = volume_paths(self._form.image_volumes[service["image"]])
        return replace(state, image_volumes=volumes, digest_key=self._digest_key)

    def _steps(self, conversion: ConvertedProject) -> Iterator[DeployStep]:
        yield from (DeployStep("external", new_object(each.kind, each.name, {})) for each in conversion.externals)
        wanted = self._files_of_revisions.union(map(_key, conversion.objects))
        services = set(map(label_value, self._project.services))
        leftovers = [
            DeployStep("delete", each)
            for key, each in self._live.items()
            if key not in wanted and each["kind"] != CLAIM and service_of(each) in services
        ]
        # A service that changes its kind must stop first, so that it never runs twice.
        yield from (each for each in leftovers if _is_workload(each.object))
        yield from (self._step(each) for each in conversion.objects if not _is_workload(each))
        for owner, group in conversion.pods.items():
            step = self._step(conversion.services[owner][-1])
            step.depends_on = [_dependency(conversion, name, written) for name, written in group.depends_on]
            yield step
        yield from (each for each in leftovers if not _is_workload(each.object))

    def _step(self, document: Document) -> DeployStep:
        # The annotation lets a later `compose up` remove the fields that are no longer in the file.
        document = with_last_applied(document | {"metadata": document["metadata"] | {"namespace": self._namespace}})
        if (live := self._live.get(_key(document))) is None:
            return DeployStep("create", document)
        if live["kind"] == "Job" and _must_run_again(live, document):
            return DeployStep("recreate", document)
        if live["kind"] in (CLAIM, "Job"):
            return DeployStep("keep", live)
        metadata, earlier = dict(live["metadata"]), last_applied(live).get("metadata", {})
        for field in ("labels", "annotations"):
            added = {key: text for key, text in metadata.get(field, {}).items() if key not in earlier.get(field, ())}
            metadata[field] = added | document["metadata"].get(field, {})
        return DeployStep("update", document | {"metadata": metadata})

    def _warnings(self, conversion: ConvertedProject) -> Iterator[str]:
        mounted = {name for objects in conversion.services.values() for name in claims_in(objects[-1])}
        for workload in self._workloads:
            name = service_of(workload)
            if name not in map(label_value, self._project.all_services):
                yield f"{name} is no longer in the file, but keeps running until you delete its workload."
            elif name in map(label_value, self._project.services):
                for claim in sorted(claims_in(workload) - mounted):
                    yield f"{name} will no longer mount the claim {claim}, which keeps its data."


def _dependency(conversion: ConvertedProject, service: str, written: Document) -> Dependency:
    group = next(each for each in conversion.pods.values() if service in each.members)
    workload = conversion.services[group.owner][-1]
    container = _containers(workload)[group.members.index(service)]
    return Dependency(workload["metadata"]["name"], container["name"], written["condition"], written["required"])


def _must_run_again(live: Document, job: Document) -> bool:
    conditions = [(each["type"], each["status"]) for each in live.get("status", {}).get("conditions", ())]
    return ("Failed", "True") in conditions or annotation(live, SPEC_DIGEST) != annotation(job, SPEC_DIGEST)


def _key(document: Document) -> tuple[str, str]:
    return document["kind"], document["metadata"]["name"]


def _is_workload(document: Document) -> bool:
    return "template" in document.get("spec", ())


def _containers(workload: Document) -> list[Document]:
    return list(workload["spec"]["template"]["spec"]["containers"])


def main() -> None:
    signal.setitimer(signal.ITIMER_PROF, float(sys.argv[1]))  # SIGPROF ends the process after this much CPU time
    result: DeployPlan | str
    try:
        result = _Planner(msgspec.json.decode(sys.stdin.buffer.read(), type=ComposeRequest)).plan()
    except Orchestr8Error as error:
        result = error.message
    sys.stdout.buffer.write(msgspec.json.encode(result))


if __name__ == "__main__":
    main()
