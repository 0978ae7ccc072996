"""Serve /orchestr8/v1/grants, which prepares a namespace for a RoleBinding that the caller is about to create.

POST grants/NS[?dryRun=All]   RoleBinding -> {notes, warnings}

An editor's pods could otherwise be root on the nodes. The Kubernetes API itself binds roles as Kubernetes does, so our
command line and dashboard call this route first. Nothing changes unless the caller may create the binding.
"""

from __future__ import annotations

from itertools import islice

from orchestr8.api.access.rbac import DEVELOPER_ROLE, EDITING_ROLES, GROUP, RoleBinding
from orchestr8.api.access.rules import Attributes
from orchestr8.api.cluster.upgrade_gate import Feature, require_upgraded
from orchestr8.api.core.namespace import Namespace
from orchestr8.api.encoding import codec
from orchestr8.api.meta import with_metadata
from orchestr8.api.pods import pod_security
from orchestr8.errors import BadRequest, Conflict, NotFound
from orchestr8.master.apiserver.deps import ApiDeps
from orchestr8.master.apiserver.messages import AnyResponse, json_response
from orchestr8.master.apiserver.object_client import ObjectClient
from orchestr8.master.apiserver.own_routes import Call
from orchestr8.master.apiserver.routes import NO_SUCH_RESOURCE
from orchestr8.master.grants.confinement import baseline_conflicts, find_powerful_account, readable_logins
from orchestr8.master.operations.writes import propose_steps
from orchestr8.master.sources.logins import exposed_logins, protection_step, related_sources
from orchestr8.master.state.batches import TransactionStep, put, unchanged
from orchestr8.master.state.git_logins import login_key
from orchestr8.store.view import View

_BASELINE = {f"{pod_security.PREFIX}enforce": "baseline"}
_RESERVED_PREFIXES = ("kube-", "orchestr8-")
_NAMED_MAX, _AUTHOR_CHARS = 3, 256


async def answer(deps: ApiDeps, call: Call) -> AnyResponse:
    if call.request.method != "POST" or len(call.rest) != 1:
        raise NotFound(NO_SUCH_RESOURCE)
    (namespace,), is_dry = call.rest, bool(call.request.query.text("dryRun"))
    call.require(Attributes("create", GROUP, "rolebindings", namespace=namespace))
    binding, notes = call.request.json(RoleBinding), list[str]()
    if binding.role_ref.kind != "ClusterRole" or binding.role_ref.name not in EDITING_ROLES:
        return json_response({"notes": [], "warnings": []})
    await deps.store.read_barrier()
    client, is_developer = ObjectClient(deps, call.api), binding.role_ref.name == DEVELOPER_ROLE
    if is_developer:
        if namespace.startswith(_RESERVED_PREFIXES):
            raise BadRequest(f"namespace {namespace[:63]} is reserved for the cluster: give the developer another one")
        masters = (await deps.masters.describe())["masters"]
        require_upgraded(Feature.DEVELOPERS, {each["name"]: each.get("version") or "" for each in masters})
        if deps.store.view().get(Namespace, "", namespace) is None:
            document = {"metadata": {"name": namespace, "labels": _BASELINE}}
            await client.create(client.target("v1", "Namespace", "", ""), document, dryRun="All" if is_dry else "")
            if is_dry:
                return json_response({"notes": [], "warnings": []})
            notes.append(f"Created the namespace {namespace} with the Pod Security level baseline.")
            await deps.store.read_barrier()
    target = client.target(f"{GROUP}/v1", "RoleBinding", namespace, "")
    await client.create(target, codec.to_builtins(binding), dryRun="All")

    def confine(view: View) -> TransactionStep | None:
        return _level_step(view, namespace, is_developer=is_developer)

    def protect(view: View) -> TransactionStep | None:
        sources = related_sources(view, namespace) if is_developer else ()
        return protection_step(view, namespace, sources, deps.names, deps.clock.now())

    view = deps.store.view()
    if confine(view):
        notes.append(
            f"Set the Pod Security level of namespace {namespace} to baseline, to keep its pods from the hosts."
        )
    for name in exposed_logins(view, namespace, related_sources(view, namespace)) if protect(view) else ():
        key = login_key(namespace, name)
        notes.append(f"Moved the git login {name} to the Secret {key.name} in {key.namespace}.")
    readable = list(islice(readable_logins(view, namespace), _NAMED_MAX)) if is_developer else []
    warnings = [f"developers can read {each}, like every Secret in namespace {namespace}" for each in readable]
    if not is_dry:
        await propose_steps(deps, confine, protect, author=call.identity.user[:_AUTHOR_CHARS])
        await deps.store.read_barrier()
    return json_response({"notes": [] if is_dry else notes, "warnings": warnings})


def _level_step(view: View, name: str, *, is_developer: bool) -> TransactionStep | None:
    """Return the step that raises the level, unless it is high enough. Raises Conflict if the level would not hold."""
    if (namespace := view.get(Namespace, "", name)) is None:
        raise NotFound(f'namespaces "{name}" not found')
    trusting = "to make the user root on the nodes, create the rolebinding with --allow-privileged"
    if conflicts := list(islice(baseline_conflicts(view, name), _NAMED_MAX)):
        raise Conflict(
            f"this role needs the Pod Security level baseline in namespace {name}, which would refuse these objects: "
            f"{'; '.join(conflicts)}. Change them (a Compose project copies its files if you deploy it from another "
            f"computer), or use separate namespaces; or, {trusting}"
        )
    if is_developer and (account := find_powerful_account(view, name)):
        raise Conflict(
            f"a developer could take over the cluster through the service account {account} of namespace {name}. "
            f"Reduce its roles, or use separate namespaces; or, {trusting}"
        )
    if pod_security.level_of(namespace.metadata.labels, "enforce") != "privileged":
        return None
    raised = with_metadata(namespace, labels={**namespace.metadata.labels, **_BASELINE})
    return TransactionStep((unchanged(namespace),), (put(raised),))
