"""Show the cluster's own writes to webhooks and policies, as the requests that Kubernetes' components would send.

Without this, a sidecar injector would miss a Deployment's pods, and a StatefulSet could bypass a policy for claims.
Only mutations are validated, because the objects may derive from templates that predate the current rules. A write
costs nothing extra unless a rule names its resource.

unseen_writes.py lists the writes that are not shown.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

import msgspec
import trio

from orchestr8.api import kinds
from orchestr8.api.access.reviews import TokenRequest, TokenRequestSpec
from orchestr8.api.admission.policies import MutatingAdmissionPolicy, ValidatingAdmissionPolicy
from orchestr8.api.admission.webhooks import MutatingWebhookConfiguration, ValidatingWebhookConfiguration
from orchestr8.api.core.namespace import Namespace
from orchestr8.api.core.service_account import ServiceAccount
from orchestr8.api.custom.kind import CustomKind, kind_in_version
from orchestr8.api.custom.object import CustomObject, is_custom, with_status
from orchestr8.api.encoding import codec
from orchestr8.api.fields import change
from orchestr8.api.machinery import deletion
from orchestr8.api.machinery.kind import Kind
from orchestr8.api.meta import ObjectMeta, ObjectReference, with_metadata
from orchestr8.api.pods.pod import Binding, Pod
from orchestr8.api.validation import objects
from orchestr8.errors import Conflict, Forbidden, Orchestr8Error
from orchestr8.master.access.identity import Identity
from orchestr8.master.apiserver.admission.checks import check_custom_object
from orchestr8.master.apiserver.admission.hooks.dispatch import AdmissionHooks
from orchestr8.master.apiserver.admission.hooks.matching import rules_of
from orchestr8.master.apiserver.admission.hooks.review import Operation
from orchestr8.master.apiserver.admission.preconditions import raise_invalid
from orchestr8.master.apiserver.admission.size_limit import too_large
from orchestr8.master.apiserver.authentication import AUTHENTICATED
from orchestr8.master.apiserver.deps import ApiDeps
from orchestr8.master.apiserver.routes import ResourceTarget
from orchestr8.master.apiserver.verbs.subresources import scale_of, with_binding_metadata
from orchestr8.master.apiserver.versions.catalog import KindCatalog
from orchestr8.master.state.protocols import WritesDenied
from orchestr8.pki.bearer_tokens import ISSUER, account_groups, account_user
from orchestr8.pki.signers import NODE
from orchestr8.rpc.service import NODES
from orchestr8.store.command import ABSENT, PRESENT, Delete, Key, Put, Txn
from orchestr8.store.view import View

_CONFIGURATIONS = (
    MutatingAdmissionPolicy,
    MutatingWebhookConfiguration,
    ValidatingAdmissionPolicy,
    ValidatingWebhookConfiguration,
)
_CONFIGURATION_KINDS = frozenset(each.__name__ for each in _CONFIGURATIONS)
_CONCURRENT_WRITES = 8  # per transaction
_AUTOSCALER = "horizontal-pod-autoscaler"
_MIGRATOR = "storage-version-migrator-controller"
# Policies exempt Kubernetes' controllers by the names of their service accounts.
_ACCOUNTS = {
    "daemonset-controller": "daemon-set-controller",
    "endpoint-mirroring-controller": "endpointslicemirroring-controller",
    "endpoint-slice-controller": "endpointslice-controller",
    "garbage-collector": "generic-garbage-collector",
    "root-ca-certificate-publisher": "root-ca-cert-publisher",
}
# Kubernetes has no such controllers. Addresses, volumes and isolation must not depend on a webhook.
_UNREVIEWED_CONTROLLERS = frozenset(
    {
        *("api-address-controller", "host-name-controller", "load-balancer-controller", "operation-controller"),
        *("overlay-controller", "reboot-controller", "volume-replication-controller"),
        *("application-controller", "build-policy-controller"),
    }
)
# The writes of their plans do not depend on each other, so a denied one does not hold up the rest.
_INDEPENDENT_CONTROLLERS = frozenset(
    {"garbage-collector", "namespace-controller", "node-controller", "pod-garbage-collector"}
)


class OwnWriteAdmission:
    """Admission for the controllers, the scheduler, the autoscaler and the requests that nodes send over RPC."""

    def __init__(self, deps: ApiDeps) -> None:
        self._deps = deps
        self._catalog = KindCatalog()

    async def admit(self, writer: str, txn: Txn) -> Txn:
        """Return ``txn`` with its writes mutated. Raises WritesDenied, or Conflict if it is obsolete.

        ``writer`` is the name of a controller, or a user name that starts with "system:".
        """
        admitted, denied = await self._review(writer, txn)
        if denied:
            raise WritesDenied(denied)
        return admitted

    async def admit_plan(self, controller: str, txn: Txn) -> Txn:
        """Like ``admit``, but only omit the denied writes if the controller's writes are independent."""
        if controller in _UNREVIEWED_CONTROLLERS:
            return txn
        admitted, denied = await self._review(controller, txn)
        # Evictions depend on the node's taints.
        is_separable = controller in _INDEPENDENT_CONTROLLERS and all(key.kind != "Node" for key in denied)
        if not denied or (is_separable and admitted.writes):
            return admitted
        raise WritesDenied(denied)

    async def admit_token(self, user: str, account: ServiceAccount, spec: TokenRequestSpec) -> TokenRequestSpec:
        """Return the admitted request of a node for a pod's token. Raises Forbidden."""
        namespace, name = account.metadata.namespace, account.metadata.name
        target = ResourceTarget(kinds.by_class(ServiceAccount), namespace, name, "token")
        spec = change(spec, audiences=spec.audiences or (ISSUER,))
        request = TokenRequest(metadata=ObjectMeta(name=name, namespace=namespace), spec=spec)
        hooks = AdmissionHooks(self._deps, target, _identity(user))
        try:
            admitted: TokenRequest = await hooks.admit("CREATE", None, request, self._deps.store.view())
        except Orchestr8Error as error:
            raise Forbidden(error.message) from error
        return admitted.spec

    async def admit_migrated(self, key: Key, converted: Any) -> Any:
        """Return the admitted object of a storage migration, which is an update without changes. Raises Forbidden."""
        view = self._deps.store.view()
        forms = self._served_forms(view, key.kind)
        if not forms or view.derived(_CONFIGURATION_KINDS, _named_resources).isdisjoint(("*", forms[0].plural)):
            return converted
        target = ResourceTarget(_form_of(converted, forms), key.namespace, key.name)
        review = _WriteReview(AdmissionHooks(self._deps, target, _identity(_MIGRATOR)), view, converted, converted)
        try:
            return await review.admit_unchanged()
        except Orchestr8Error as error:
            raise Forbidden(error.message) from error

    async def _review(self, writer: str, txn: Txn) -> tuple[Txn, dict[Key, str]]:
        """Return the transaction with only the admitted writes, and the reason for each denied write."""
        view = self._deps.store.view()
        if not (resources := view.derived(_CONFIGURATION_KINDS, _named_resources)):
            return txn, {}
        reviews = list(self._reviews(writer, txn, view, resources))
        writes: list[Put | Delete | None] = list(txn.writes)
        denied: dict[int, str] = {}
        limiter = trio.CapacityLimiter(_CONCURRENT_WRITES)

        async def admit(index: int, review: _WriteReview) -> None:
            async with limiter:
                try:
                    writes[index] = await review.admit(txn.writes[index])
                except Orchestr8Error as error:  # includes rules that exceed their CPU limit
                    writes[index], denied[index] = None, error.message

        async with trio.open_nursery() as nursery:
            for each in reviews:
                nursery.start_soon(admit, *each)
        admitted = msgspec.structs.replace(txn, writes=tuple(each for each in writes if each is not None))
        return admitted, {txn.writes[index].key: denied[index] for index in sorted(denied)}

    def _reviews(
        self, writer: str, txn: Txn, view: View, resources: frozenset[str]
    ) -> Iterator[tuple[int, _WriteReview]]:
        """Yield the position and the review of each write that a rule may match. Raises Conflict."""
        revisions, identity = {each.key: each.revision for each in txn.compares}, _identity(writer)
        for index, write in enumerate(txn.writes):
            key = write.key
            forms = self._served_forms(view, key.kind)
            if not forms or key.kind == "Event" or resources.isdisjoint(("*", forms[0].plural)):
                continue
            revision, stored = revisions.get(key, PRESENT), view.stored(*key)
            if revision == ABSENT:
                stored = None
            elif revision != PRESENT and (stored is None or stored.revision != revision):
                raise Conflict(f"{key.kind} {key.name} has changed since it was read")
            old = stored.obj if stored is not None else None
            new = codec.decode(key.kind, write.data) if isinstance(write, Put) else None
            if old is not None or new is not None:
                target = ResourceTarget(_form_of(new or old, forms), key.namespace, key.name)
                yield index, _WriteReview(AdmissionHooks(self._deps, target, identity), view, old, new)

    def _served_forms(self, view: View, name: str) -> list[Kind]:
        if not is_custom(name):
            return [kinds.by_name(name)]
        return [each for each in self._catalog.served(view).custom if each.name == name]


class _WriteReview(msgspec.Struct, frozen=True):
    """One write. ``old`` is None if it creates the object, and ``new`` is None if it removes the object."""

    hooks: AdmissionHooks
    view: View
    old: Any
    new: Any

    async def admit(self, write: Put | Delete) -> Put | Delete | None:
        """Return the mutated write, or None if the mutations undo it. Raises Orchestr8Error."""
        old = self.old
        if old is not None and _is_deletion(old, self.new):
            await self.hooks.admit("DELETE", old, None, self.view)
            return write
        new = self.new or _without_finalizers(old)
        admitted = await (self._admit_object("CREATE", "", None, new) if old is None else self._admit_update(new))
        if admitted == new or deletion.is_finished(admitted):
            return write
        if old is not None:
            meta = old.metadata
            if with_metadata(admitted, generation=meta.generation, managed_fields=meta.managed_fields) == old:
                return None  # writing it would wake the controller, which would try again at once
            admitted = _with_generation(old, admitted)
        return Put(write.key, codec.encode(admitted))

    async def admit_unchanged(self) -> Any:
        """Return the object after an update that only mutations change. Raises Orchestr8Error."""
        return _with_generation(self.old, await self._admit_object("UPDATE", "", self.old, self.new))

    async def _admit_update(self, new: Any) -> Any:
        """Show an update as the requests that it would take: for the object or a subresource, and for the status."""
        old, kind = self.old, self.hooks.target.kind
        if isinstance(new, Pod) and new.spec.node_name and not old.spec.node_name:
            return await self._admit_binding(new)
        if self.hooks.identity == _identity(_AUTOSCALER) and kind.subresource("scale") is not None:
            scale = await self._hooks("scale").admit("UPDATE", scale_of(old), scale_of(new), self.view)
            return await self._checked(old, new, change(new, spec=change(new.spec, replicas=scale.spec.replicas or 0)))
        if kind.subresource("status") is None:
            return await self._admit_object("UPDATE", "", old, new)
        if (changed := with_status(new, old.status)) != old:
            is_finalizing = isinstance(new, Namespace) and new.spec != old.spec
            changed = await self._admit_object("UPDATE", "finalize" if is_finalizing else "", old, changed)
        if new.status == old.status:
            return changed
        return await self._admit_object("UPDATE", "status", changed, with_status(changed, new.status))

    async def _admit_binding(self, pod: Pod) -> Pod:
        meta, node = pod.metadata, ObjectReference(kind="Node", name=pod.spec.node_name)
        binding = Binding(metadata=ObjectMeta(name=meta.name, namespace=meta.namespace, uid=meta.uid), target=node)
        admitted = await self._hooks("binding").admit("CREATE", None, binding, self.view)
        if admitted.target.name != node.name:  # the pod's volumes and devices were chosen for this node
            raise Forbidden(f"a webhook or policy may not move the scheduler's binding from node {node.name}")
        bound: Pod = await self._checked(None, pod, with_binding_metadata(pod, admitted))
        return bound

    async def _admit_object(self, operation: Operation, subresource: str, old: Any, new: Any) -> Any:
        hooks = self._hooks(subresource)
        if (mutated := await hooks.mutate(operation, old, new, self.view)) is not new:
            new = await self._checked(old, new, _with_writable_fields(hooks.target, new, mutated))
        await hooks.validate(operation, old, new, self.view)
        return new

    async def _checked(self, old: Any, new: Any, mutated: Any) -> Any:
        """Return ``mutated``. Raises Invalid if it has errors that ``new`` does not have."""
        if mutated != new:
            target = self.hooks.target
            causes = (*objects.validate_mutation(new, mutated), *too_large(mutated, codec.size(mutated)))
            if old is not None and not causes:
                known = objects.validate_update(old, new)
                causes = tuple(each for each in objects.validate_update(old, mutated) if each not in known)
            raise_invalid(target, target.name, causes)
            await check_custom_object(target, new, mutated)
        return mutated

    def _hooks(self, subresource: str) -> AdmissionHooks:
        target = msgspec.structs.replace(self.hooks.target, subresource=subresource)
        return msgspec.structs.replace(self.hooks, target=target)


def _named_resources(view: View) -> frozenset[str]:
    """Return the resources in the rules of all webhooks and policies, without their subresources."""
    rules = (rule for cls in _CONFIGURATIONS for each in view.list(cls) for rule in rules_of(each))
    return frozenset(pattern.partition("/")[0] for rule in rules for pattern in rule.resources)


def _identity(writer: str) -> Identity:
    if writer.startswith("system:"):
        return Identity(writer, (NODES, AUTHENTICATED) if writer.startswith(NODE) else (AUTHENTICATED,))
    user = account_user("kube-system", _ACCOUNTS.get(writer, writer))
    return Identity(user, (*account_groups("kube-system"), AUTHENTICATED))


def _form_of(obj: Any, forms: list[Kind]) -> Kind:
    """Return the kind in the object's version. A custom object may be stored in a version that is not served."""
    kind = next((each for each in forms if each.api_version == obj.api_version), forms[0])
    if not isinstance(kind, CustomKind) or kind.api_version == obj.api_version:
        return kind
    kind = kind_in_version(kind, obj.api_version.partition("/")[2])
    return msgspec.structs.replace(kind, other_versions=tuple(each.version for each in forms))


def _is_deletion(old: Any, new: Any) -> bool:
    """Return whether a client would send a DELETE for this write. Removing the last finalizer is an update."""
    if new is None:
        return old.metadata.deletion_timestamp is None or _without_finalizers(old) == old
    return bool(new.metadata.deletion_timestamp != old.metadata.deletion_timestamp)


def _with_generation(old: Any, new: Any) -> Any:
    """Return ``new`` with the next generation if its spec differs from that of ``old``."""
    old_spec, new_spec = (
        each.content.get("spec") if isinstance(each, CustomObject) else getattr(each, "spec", None)
        for each in (old, new)
    )
    generation = old.metadata.generation
    return new if generation is None or old_spec == new_spec else with_metadata(new, generation=generation + 1)


def _without_finalizers(obj: Any) -> Any:
    if isinstance(obj, Namespace):
        obj = change(obj, spec=change(obj.spec, finalizers=()))
    return with_metadata(obj, finalizers=())


def _with_writable_fields(target: ResourceTarget, original: Any, mutated: Any) -> Any:
    """Return ``original`` with those mutations that a request for ``target`` could make."""
    if target.subresource == "status":
        return with_status(original, mutated.status)
    if target.kind.subresource("status") is not None:
        mutated = with_status(mutated, original.status)
    fields = {
        name: getattr(mutated.metadata, name) for name in ("annotations", "finalizers", "labels", "owner_references")
    }
    return change(mutated, metadata=change(original.metadata, **fields))
