"""The admission chain: the built-in rules (builtin.py), and the webhooks and policies that users have installed.

The order is: server-owned fields and defaults; mutating policies, then mutating webhooks; built-in validation and
checks; validating policies, then validating webhooks. Webhooks can be slow, so the subsequent write is conditional on
the revision, and admission is repeated if the object changed in the meantime.
"""

from __future__ import annotations

from typing import Any

import msgspec

from orchestr8.api.meta import with_metadata
from orchestr8.master.apiserver.admission.builtin import check_create, check_update, prepare_create, prepare_update
from orchestr8.master.apiserver.admission.checks import check, check_custom_object
from orchestr8.master.apiserver.admission.context import AdmissionContext, AdmissionRequest, Admitted
from orchestr8.master.apiserver.admission.hooks.dispatch import AdmissionHooks, has_mutators
from orchestr8.master.apiserver.admission.imports import is_trusted_import
from orchestr8.master.apiserver.admission.unseen_writes import unseen_write_warnings
from orchestr8.master.apiserver.request_warnings import add_warnings
from orchestr8.master.apiserver.routes import ResourceTarget
from orchestr8.master.migrations.table import convert_request
from orchestr8.store.view import View


class AdmissionChain(msgspec.Struct, frozen=True):
    """Admission of one write of a stored object."""

    target: ResourceTarget
    context: AdmissionContext
    hooks: AdmissionHooks

    async def create(self, obj: Any, view: View) -> Admitted:
        """Admit a create and return the object to store. Raises BadRequest, Forbidden, Invalid or HttpError."""
        draft = prepare_create(self.target, convert_request(self.target.kind.name, obj, view), view, self.context)
        if has_mutators(view):
            draft = await self._mutate_new(obj.metadata.name, draft, view)
        admitted = await check_create(self.target, draft, view, self.context)
        admitted = await self._check_custom(None, admitted, view)
        await self.hooks.validate("CREATE", None, admitted.obj, view)
        add_warnings(unseen_write_warnings(admitted.obj))
        return admitted

    async def _mutate_new(self, given_name: str, draft: Any, view: View) -> Any:
        """Run the mutating hooks. As in Kubernetes, they do not see the metadata that the server generates."""
        shown = with_metadata(draft, name=given_name, uid="", creation_timestamp=None, generation=None)
        changed = await self.hooks.mutate("CREATE", None, shown, view)
        if changed is shown:
            return draft
        # Defaults may already contain the generated name and the UID, as in a Job's labels.
        if not changed.metadata.name and changed.metadata.generate_name == draft.metadata.generate_name:
            changed = with_metadata(changed, name=draft.metadata.name)
        return with_metadata(prepare_create(self.target, changed, view, self.context), uid=draft.metadata.uid)

    async def update(self, old: Any, new: Any, view: View) -> Admitted:
        """Admit an update and return the object to store (``old`` if unchanged).

        Raises Conflict, and the same errors as ``create``.
        """
        draft = prepare_update(self.target, old, convert_request(self.target.kind.name, new, view))
        if (changed := await self.hooks.mutate("UPDATE", old, draft, view)) is not draft:
            draft = prepare_update(self.target, old, changed)
        admitted = await check_update(self.target, old, draft, view, self.context)
        if admitted.obj is not old:
            admitted = await self._check_custom(old, admitted, view)
        await self.hooks.validate("UPDATE", old, admitted.obj, view)
        add_warnings(unseen_write_warnings(admitted.obj))
        return admitted

    async def _check_custom(self, old: Any, admitted: Admitted, view: View) -> Admitted:
        is_import = is_trusted_import(self.context, view)
        warnings = await check_custom_object(self.target, old, admitted.obj, is_import=is_import)
        return Admitted(admitted.obj, (*admitted.warnings, *warnings)) if warnings else admitted

    async def delete(self, old: Any, view: View, *, with_hooks: bool) -> None:
        """Check that an object may be deleted. Raises Forbidden or HttpError."""
        add_warnings(check(AdmissionRequest("DELETE", self.target, old, None, view, self.context)))
        if with_hooks:
            await self.hooks.admit("DELETE", old, None, view)
