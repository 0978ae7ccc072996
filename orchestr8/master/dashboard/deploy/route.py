"""Turn the Deploy form into a plan, and validate it in dry runs with the caller's permissions.

    POST /orchestr8/v1/deploy-plan/NAMESPACE/image      an ``DeployOptions`` -> ``DeployPlan``
    POST /orchestr8/v1/deploy-plan/NAMESPACE/compose    a ``ComposeForm``  -> ``DeployPlan``

This route changes nothing. The page writes the objects through the Kubernetes API after the user has seen them.
"""

from __future__ import annotations

import hmac

from msgspec.structs import replace

from orchestr8.api.access.rules import Attributes
from orchestr8.api.core.namespace import Namespace
from orchestr8.api.encoding import codec
from orchestr8.api.images.loaded_image import LoadedImage
from orchestr8.api.images.names import normalize
from orchestr8.api.validation import syntax
from orchestr8.applications.hosts import HostChange, host_warnings, main_host, opened_hosts
from orchestr8.applications.objects import DeployOptions, check_application, host_problem, normalize_host
from orchestr8.applications.update import desired_objects, main_container, object_names
from orchestr8.backup.key_sync import shared_key
from orchestr8.compose.file_versions import REVISION_KINDS
from orchestr8.compose.objects import API_VERSIONS, PROJECT_LABEL, label_value
from orchestr8.errors import AlreadyExists, BadRequest, Cause, Invalid, NotFound
from orchestr8.master.access.operation_requests import ACTING_OPERATION
from orchestr8.master.apiserver.deps import ApiDeps
from orchestr8.master.apiserver.messages import Response, json_response
from orchestr8.master.apiserver.object_client import ObjectClient, RequestRejected, is_autoscaled
from orchestr8.master.apiserver.own_routes import Call
from orchestr8.master.apiserver.routes import NO_SUCH_RESOURCE, ResourceTarget
from orchestr8.master.controllers.warm_ups import warm_up
from orchestr8.master.dashboard.deploy.compose_process import plan_in_child
from orchestr8.master.dashboard.deploy.messages import (
    ComposeForm,
    ComposeRequest,
    DeployPlan,
    DeployStep,
    Document,
    write_step,
)
from orchestr8.master.dashboard.edit import to_yaml
from orchestr8.master.ingress.classic import controller
from orchestr8.master.ingress.host_route import IngressHostReport, host_report


async def answer(deps: ApiDeps, call: Call) -> Response:
    if call.request.method != "POST" or call.rest[1:] not in (["image"], ["compose"]):
        raise NotFound(NO_SUCH_RESOURCE)
    namespace, source = call.rest
    call.require(Attributes("create", "apps", "deployments", namespace=namespace))
    _check_field("namespace", syntax.label(namespace))
    planner = _Planner(deps, call, namespace)
    if source == "image":
        plan = await planner.plan_image(call.request.json(DeployOptions))
    else:
        plan = await planner.plan_compose(call.request.json(ComposeForm))
    if plan.host:
        await planner.prepare_host(plan)
    await planner.validate(plan)
    return json_response(plan)


def _check_field(field: str, problem: str) -> None:
    if problem:
        raise Invalid(f"{field}: {problem}", (Cause(field, problem),))


class _Planner:
    def __init__(self, deps: ApiDeps, call: Call, namespace: str) -> None:
        self._deps, self._call, self._namespace = deps, call, namespace
        self._client = ObjectClient(deps, call.api)
        self._live: dict[tuple[str, str], Document] = {}

    async def plan_image(self, app: DeployOptions) -> DeployPlan:
        app = replace(app, namespace=self._namespace)
        check_application(app)
        for kind, name in object_names(app.name).items():
            if found := await self._client.find(self._target(kind, name)):
                self._live[kind, name] = found
        live = {kind: each for (kind, _), each in self._live.items()}
        objects = desired_objects(app, live)
        warnings = host_warnings(HostChange.of(app), live.get("Ingress"), objects)
        if app.volume and "Deployment" in live:
            effect = "Requests wait during an update" if "Ingress" in live else "An update causes a short outage"
            warnings.append(f"{effect}, because the old pod must release the volume first.")
        if "Deployment" in live:  # the release will wait for a running operation, which must not fail its preview
            extra = {**self._call.identity.extra, ACTING_OPERATION: ("preview",)}
            self._client = ObjectClient.acting_as(self._deps, replace(self._call.identity, extra=extra))
        if any(
            normalize(app.image) in each.spec.normalized_names for each in self._deps.store.view().list(LoadedImage)
        ):
            # The tag "latest" would default to Always, but a loaded image need not be in any registry.
            deployment = next(each for each in objects if each["kind"] == "Deployment")
            main_container(deployment)["imagePullPolicy"] = "IfNotPresent"
        return DeployPlan(list(map(write_step, objects)), normalize_host(app.host), warnings)

    async def plan_compose(self, form: ComposeForm) -> DeployPlan:
        _check_field("name", "" if form.name else "must not be empty")
        _check_field("host", form.host and host_problem(form.host))
        _check_field("port", "" if form.port is None else syntax.port(form.port))
        selector = f"{PROJECT_LABEL}={label_value(form.name)}"
        for kind in (each for each in API_VERSIONS if each != "Namespace"):
            for each in (await self._client.request("GET", self._target(kind), labelSelector=selector))["items"]:
                self._live[kind, each["metadata"]["name"]] = {"apiVersion": API_VERSIONS[kind], "kind": kind, **each}
        revisions = [
            codec.to_builtins(each.obj)
            for kind in REVISION_KINDS
            for each in self._deps.store.view().stored_list(kind, self._namespace)
            if each.obj.metadata.labels.get(PROJECT_LABEL) == label_value(form.name)
        ]
        live, key = list(self._live.values()), self._new_digest_key(form.name)
        request = ComposeRequest(form, self._namespace, live, key, revisions)
        return await plan_in_child(request, self._call.identity.user)

    def _new_digest_key(self, project: str) -> bytes:
        """Derive the key, because the page applies a plan only if it equals the one that the user has reviewed."""
        view = self._deps.store.view()
        namespace, key = view.get(Namespace, "", self._namespace), shared_key(view)
        if namespace is None or key is None:
            return self._deps.names.random_bytes(32)
        return hmac.digest(key.secret, f"compose digest key {namespace.metadata.uid} {project}".encode(), "sha256")

    async def prepare_host(self, plan: DeployPlan) -> None:
        """Check that the host name is free, and add a step that enables Ingress if necessary."""
        self._call.require(Attributes("list", "networking.k8s.io", "ingresses", namespace=self._namespace))
        await warm_up(controller.warm_caches, self._deps.store.view(), self._deps.clock)
        report = self._host_report(plan.host)
        (own,) = (each.object["metadata"]["name"] for each in plan.steps if each.object["kind"] == "Ingress")
        site = self._live.get(("Ingress", own))
        is_opened = opened_hosts(HostChange(plan.host), site)
        guards = set(self._host_report(main_host(HostChange(), site)).restricted if is_opened else ()) - {own}
        if report.taken or (report.problems.keys() - guards and own not in report.problems):
            _check_field("host", f"Another application already uses {plan.host}. Choose another host name.")
        if missing := guards - report.problems.keys():
            _check_field("host", f"Ingress {min(missing)} restricts paths of this site. First add {plan.host} to it.")
        if report.enabled:
            return
        if not self._call.may(Attributes("update", "orchestr8.io", "clustersettings", name="cluster")):
            _check_field("host", "Ingress is disabled. Ask an administrator to enable it on the Settings page.")
        live = await self._client.request(
            "GET", self._client.target("orchestr8.io/v1", "ClusterSettings", "", "cluster")
        )
        self._live["ClusterSettings", "cluster"] = live
        ingress = live["spec"]["ingress"] | {"enabled": True}
        plan.steps.insert(0, write_step(live | {"spec": live["spec"] | {"ingress": ingress}}))
        ports = f"{ingress['httpPort']} and {ingress['httpsPort']}"
        plan.warnings.append(f"This enables Ingress for the cluster, so the nodes will listen on ports {ports}.")

    def _host_report(self, host: str) -> IngressHostReport:
        return host_report(self._deps.store.view(), self._namespace, host, self._deps.clock.now(), self._call.identity)

    async def validate(self, plan: DeployPlan) -> None:
        """Add each step's YAML. Objects in a new namespace can be validated only after the page has created it."""
        has_namespace = self._deps.store.view().get(Namespace, "", self._namespace) is not None
        if not has_namespace:
            namespace = {"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": self._namespace}}
            plan.steps.insert(0, write_step(namespace))
        for step in plan.steps:
            kind, name = step.object["kind"], step.object["metadata"]["name"]
            target = self._client.target(step.object["apiVersion"], kind, self._namespace, name)
            if step.action == "external" and not await self._client.find(target):
                raise BadRequest(f"{kind} {name} is external but does not exist: create it, or remove `external`")
            self._client.warnings = []
            result = await self._dry_run(step, target) if has_namespace or not target.namespace else step.object
            plan.warnings += self._client.warnings
            step.before = await to_yaml(self._live[kind, name]) if (kind, name) in self._live else ""
            step.after = "" if step.action == "delete" else await to_yaml(result)
            if step.action == "update" and step.before == step.after:
                step.action = "keep"

    async def _dry_run(self, step: DeployStep, target: ResourceTarget) -> Document:
        """Return the object to show. An update includes the defaults, so that they do not appear in its diff."""
        document, kind = step.object, target.kind.kind
        if step.action == "update":
            if kind == "Deployment" and is_autoscaled(self._deps.store.view(), target):
                document["spec"]["replicas"] = self._live[kind, target.name]["spec"]["replicas"]
            # The status may have changed in the meantime. The real write still checks the version.
            metadata = {key: value for key, value in document["metadata"].items() if key != "resourceVersion"}
            return await self._client.request("PUT", target, document | {"metadata": metadata}, dryRun="All")
        if step.action in ("delete", "recreate"):
            await self._client.request("DELETE", target, dryRun="All")
        if step.action in ("create", "recreate"):
            try:
                await self._client.create(target, document, dryRun="All")
            except RequestRejected as error:
                if error.status != 409:
                    raise
                if step.action == "create":
                    problem = "already exists and does not belong to this project: choose another namespace"
                    raise AlreadyExists(f"{kind} {target.name} {problem}") from error
        return document

    def _target(self, kind: str, name: str = "") -> ResourceTarget:
        return self._client.target(API_VERSIONS[kind], kind, self._namespace, name)
