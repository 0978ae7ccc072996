"""The admission chain: the built-in rules (builtin.py), and the webhooks and policies that users have installed.

The order is: server-owned fields and defaults; mutating policies, then mutating webhooks; built-in validation and
checks; validating policies, then validating webhooks. Webhooks can be slow, so the subsequent write is conditional on
the revision, and admission is repeated if the object changed in the meantime.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

import msgspec

from orchestr8.api.admission.policies import MutatingAdmissionPolicyBinding, ValidatingAdmissionPolicyBinding
from orchestr8.api.admission.webhooks import MutatingWebhookConfiguration, ValidatingWebhookConfiguration
from orchestr8.api.core.namespace import Namespace
from orchestr8.api.custom.object import CustomObject
from orchestr8.api.meta import with_metadata
from orchestr8.api.pods.pod import Pod
from orchestr8.api.validation import objects
from orchestr8.master.apiserver.admission.builtin import check_create, check_update, prepare_create, prepare_update
from orchestr8.master.apiserver.admission.checks import check, check_custom_object
from orchestr8.master.apiserver.admission.context import AdmissionContext, AdmissionRequest, Admitted
from orchestr8.master.apiserver.admission.hooks.mutating_policies import PolicyResults, apply_mutating_policies
from orchestr8.master.apiserver.admission.hooks.review import AdmissionReview, Operation
from orchestr8.master.apiserver.admission.hooks.validating_policies import check_validating_policies
from orchestr8.master.apiserver.admission.hooks.webhooks import call_mutating_webhooks, call_validating_webhooks
from orchestr8.master.apiserver.admission.preconditions import raise_invalid
from orchestr8.master.apiserver.deps import ApiDeps
from orchestr8.master.apiserver.messages import Request
from orchestr8.master.apiserver.routes import PROXY, ResourceTarget, split_proxy_path
from orchestr8.master.apiserver.verbs.streams.pods import is_port
from orchestr8.store.view import View


class AdmissionChain(msgspec.Struct, frozen=True):
    """Admission of one request."""

    deps: ApiDeps
    target: ResourceTarget
    context: AdmissionContext
    dry_run: bool

    async def create(self, obj: Any, view: View) -> Admitted:
        """Admit a create and return the object to store. Raises BadRequest, Forbidden, Invalid or HttpError."""
        draft = prepare_create(self.target, obj, view, self.context)
        uid, warnings = draft.metadata.uid, _NO_WARNINGS
        if view.derived(_MUTATORS, _has_mutators):
            changed, warnings = await self._mutate(self._review("CREATE", None, draft, view), view)
            draft = with_metadata(prepare_create(self.target, changed, view, self.context), uid=uid)
        admitted = await check_create(self.target, draft, view, self.context)
        return await self._finish("CREATE", None, admitted, warnings, view)

    async def create_controller_pod(self, pod: Pod, view: View) -> Pod:
        """Admit a pod created by a built-in controller, and return it as mutated by webhooks and policies.

        Only the mutations are validated, because the pod's template may predate the current rules. Raises HttpError or
        Invalid.
        """
        if view.derived(_MUTATORS, _has_mutators):
            changed, _ = await self._mutate(self._review("CREATE", None, pod, view), view)
            meta = pod.metadata
            changed = with_metadata(changed, name=meta.name, uid=meta.uid, namespace=meta.namespace)
            raise_invalid(self.target, meta.name, objects.validate_mutation(pod, changed))
            pod = changed
        await self.validate("CREATE", None, pod, view)
        return pod

    async def update(self, old: Any, new: Any, view: View) -> Admitted:
        """Admit an update and return the object to store (``old`` if unchanged).

        Raises Conflict, and the same errors as ``create``.
        """
        draft, warnings = prepare_update(self.target, old, new), _NO_WARNINGS
        if view.derived(_MUTATORS, _has_mutators):
            changed, warnings = await self._mutate(self._review("UPDATE", old, draft, view), view)
            draft = prepare_update(self.target, old, changed)
        admitted = await check_update(self.target, old, draft, view, self.context)
        return await self._finish("UPDATE", old, admitted, warnings, view)

    async def delete(self, old: Any, view: View) -> None:
        """Check that an object may be deleted. Raises Forbidden or HttpError."""
        check(AdmissionRequest("DELETE", self.target, old, None, view, self.context))
        await self.validate("DELETE", old, None, view)

    async def connect(self, request: Request) -> None:
        """Check that the client may connect to a pod (exec, attach, port-forward, proxy). Raises HttpError."""
        query, subresource = request.query, self.target.kind.subresource(self.target.subresource)
        assert subresource is not None  # checked in routes.py
        if self.target.subresource == PROXY:  # the query parameters are meant for the pod
            value: dict[str, Any] = {"path": split_proxy_path(request.path)[1]}
        else:
            value = {name: query.flag(name) for name in _STREAM_FLAGS} | {"container": query.text("container")}
            ports = [int(each) for text in query.values("ports") for each in text.split(",") if is_port(each)]
            value |= {"command": list(query.values("command")), "ports": ports}
        content = {name: item for name, item in value.items() if item}
        options = CustomObject(api_version="v1", kind=subresource.kind, content=content)
        await self.validate("CONNECT", None, options, self.deps.store.view())

    async def validate(self, operation: Operation, old: Any, new: Any, view: View) -> tuple[str, ...]:
        """Run the validating policies and webhooks, and return their warnings. Raises HttpError or Forbidden."""
        if not view.derived(_VALIDATORS, _has_validators):
            return ()
        review = self._review(operation, old, new, view)
        return (
            *await check_validating_policies(self.deps, view, review),
            *await call_validating_webhooks(self.deps, view, review),
        )

    async def _mutate(self, review: AdmissionReview, view: View) -> tuple[Any, Sequence[str]]:
        """Run the mutating policies, then webhooks. Return the object and their warnings. Raises HttpError."""
        policy_results: PolicyResults = {}
        review = msgspec.structs.replace(
            review, new=await apply_mutating_policies(self.deps, view, review, policy_results)
        )
        changed, warnings = await call_mutating_webhooks(self.deps, view, review)
        if policy_results and changed != review.new:
            changed = await apply_mutating_policies(
                self.deps, view, msgspec.structs.replace(review, new=changed), policy_results
            )
        return changed, warnings

    async def _finish(
        self, operation: Operation, old: Any, admitted: Admitted, mutation_warnings: Sequence[str], view: View
    ) -> Admitted:
        if admitted.obj is not old:
            await check_custom_object(self.target, old, admitted.obj)
        validation_warnings = await self.validate(operation, old, admitted.obj, view)
        return Admitted(admitted.obj, (*admitted.warnings, *mutation_warnings, *validation_warnings))

    def _review(self, operation: Operation, old: Any, new: Any, view: View) -> AdmissionReview:
        namespace = view.get(Namespace, "", self.target.namespace) if self.target.namespace else None
        dry_run = self.dry_run or self.deps.real is not None
        return AdmissionReview(operation, self.target, old, new, self.context.identity, namespace, dry_run)


_NO_WARNINGS: Sequence[str] = ()
_STREAM_FLAGS = ("stdin", "stdout", "stderr", "tty")
_MUTATORS = frozenset(each.__name__ for each in (MutatingAdmissionPolicyBinding, MutatingWebhookConfiguration))
_VALIDATORS = frozenset(each.__name__ for each in (ValidatingAdmissionPolicyBinding, ValidatingWebhookConfiguration))


def _has_mutators(view: View) -> bool:
    return any(map(view.count, _MUTATORS))


def _has_validators(view: View) -> bool:
    return any(map(view.count, _VALIDATORS))
