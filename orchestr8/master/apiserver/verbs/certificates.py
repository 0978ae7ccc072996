"""Approve or deny certificate signing requests (``kubectl certificate approve|deny``), and issue the certificates.

For built-in signers, the approval and the certificate are stored in one write, so an approved request never waits for a
signer. For an external signer only the decision is stored, and the signer writes the certificate to the status.
"""

from __future__ import annotations

import datetime as dt
from typing import NoReturn

import msgspec

from orchestr8.api import patch as patches
from orchestr8.api.access.certificates import (
    CertificateSigningRequest,
    CertificateSigningRequestCondition,
    CertificateSigningRequestStatus,
)
from orchestr8.api.encoding import codec
from orchestr8.api.fields import fill
from orchestr8.api.machinery.conditions import find_condition, transition_time
from orchestr8.api.meta import Object, with_metadata
from orchestr8.api.validation import objects
from orchestr8.errors import BadRequest, Cause, Forbidden, Invalid
from orchestr8.master.apiserver.admission.certificates import DECISIONS, check_signer
from orchestr8.master.apiserver.admission.hooks.dispatch import AdmissionHooks
from orchestr8.master.apiserver.admission.preconditions import check_preconditions, raise_invalid
from orchestr8.master.apiserver.admission.size_limit import too_large
from orchestr8.master.apiserver.deps import ApiDeps
from orchestr8.master.apiserver.formats import bodies
from orchestr8.master.apiserver.messages import Request, Response
from orchestr8.master.apiserver.routes import ResourceTarget
from orchestr8.master.apiserver.verbs import writes
from orchestr8.master.apiserver.verbs.objects import patch_type
from orchestr8.master.apiserver.verbs.options import write_options
from orchestr8.pki import signers
from orchestr8.pki.trust import Trust
from orchestr8.store.view import View
from orchestr8.util.clock import to_seconds

_FINAL = (*DECISIONS, "Failed")


async def decide(deps: ApiDeps, target: ResourceTarget, request: Request) -> Response:
    """Handle PUT and PATCH on /approval. Only the conditions and annotations are used."""
    options = write_options(request.query)
    content_type = patch_type(request, target.kind) if request.method == "PATCH" else ""
    body = await bodies.read_json(request.body) if content_type else await bodies.read(request)
    now = to_seconds(deps.clock.now())

    hooks = AdmissionHooks(deps, target, request.identity, options.dry_run, options.sent)

    async def change(old: CertificateSigningRequest, view: View) -> Object:
        value = body.value
        if content_type:
            value = patches.apply_patch(content_type, CertificateSigningRequest, codec.to_builtins(old), value)
        new = codec.from_builtins(target.kind.kind, bodies.as_object(value))
        check_preconditions(target, old, new)
        new = await hooks.mutate("UPDATE", old, new, view)
        check_signer("approve", old, request.identity, view)
        decided = with_decision(old, new.status.conditions, deps.trust, now)
        if decided is not old or new.metadata.annotations != old.metadata.annotations:
            decided = with_metadata(decided, annotations=new.metadata.annotations)
            causes = (*objects.validate_update(old, decided), *too_large(decided, codec.size(decided)))
            raise_invalid(target, target.name, causes)
        # A certificate would be valid even if the approval is denied, so it is not shown.
        unsigned = msgspec.structs.replace(decided.status, certificate=old.status.certificate)
        await hooks.validate("UPDATE", old, msgspec.structs.replace(decided, status=unsigned), view)
        return decided

    written = await writes.update(deps, target, change, author=request.identity.user, dry_run=options.dry_run)
    return Response(body=written.json)


def with_decision(
    old: CertificateSigningRequest,
    conditions: tuple[CertificateSigningRequestCondition, ...],
    trust: Trust,
    now: dt.datetime,
) -> CertificateSigningRequest:
    """Return the request with these conditions, or ``old`` itself if nothing changed. Raises Invalid.

    Existing Approved, Denied and Failed conditions are immutable. The approver may change any other condition.
    """
    final = {each.type: each for each in old.status.conditions if each.type in _FINAL}
    if len({each.type for each in conditions}) < len(conditions) or not all(each.type for each in conditions):
        _reject("each condition must have a unique, non-empty type")
    wanted = {each.type: final.get(each.type) or _with_defaults(each, old, now) for each in conditions} | final
    if wanted.keys() >= set(DECISIONS) or any(each.status != "True" for each in wanted.values() if each.type in _FINAL):
        _reject("a request may be either Approved or Denied, but not both, and the status must be True")
    if any(each.status not in ("True", "False", "Unknown") for each in wanted.values()):
        _reject("a condition's status must be True, False or Unknown")
    if wanted == {each.type: each for each in old.status.conditions}:
        return old
    new = msgspec.structs.replace(old, status=msgspec.structs.replace(old.status, conditions=tuple(wanted.values())))
    should_sign = "Approved" in wanted.keys() - final.keys() and "Failed" not in wanted
    if not should_sign or old.spec.signer_name not in signers.SIGNERS:
        return new
    return msgspec.structs.replace(new, status=_signed_status(new, trust, now))


def _with_defaults(
    condition: CertificateSigningRequestCondition, old: CertificateSigningRequest, now: dt.datetime
) -> CertificateSigningRequestCondition:
    condition = fill(condition, status="True", last_update_time=now)
    return fill(
        condition, last_transition_time=transition_time(find_condition(old, condition.type), condition.status, now)
    )


def _reject(reason: str) -> NoReturn:
    message = f"Invalid value: {reason}"
    raise Invalid(f"status.conditions: {message}", (Cause("status.conditions", message),))


def _signed_status(
    request: CertificateSigningRequest, trust: Trust, now: dt.datetime
) -> CertificateSigningRequestStatus:
    """Return the status with the certificate, or with the reason why it cannot be issued."""
    spec = request.spec
    try:
        signers.check(spec.signer_name, spec.request, spec.usages)
    except (BadRequest, Forbidden) as error:
        failed = CertificateSigningRequestCondition(
            type="Failed",
            status="True",
            reason="SignerValidationFailure",
            message=error.message,
            last_update_time=now,
            last_transition_time=now,
        )
        return msgspec.structs.replace(request.status, conditions=(*request.status.conditions, failed))
    authority = trust.authorities.server if spec.signer_name == signers.KUBELET_SERVING else trust.authorities.signer
    issued_at = trust.issue_time(signers.served_as(spec.request)[0], now)
    certificate = signers.issue(authority, spec.request, spec.usages, spec.expiration_seconds, issued_at)
    return msgspec.structs.replace(request.status, certificate=certificate)
