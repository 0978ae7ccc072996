"""Call the webhooks that match a request: the mutating ones in order, then the validating ones concurrently.

If a webhook call fails, so does the request, unless the webhook's failurePolicy is Ignore.

Source: Kubernetes, "Dynamic Admission Control".
"""

from __future__ import annotations

from functools import partial
from typing import Any

import msgspec
import trio

from orchestr8.api.admission.webhooks import (
    CONDITION_VARIABLES,
    MutatingWebhook,
    MutatingWebhookConfiguration,
    ValidatingWebhook,
    ValidatingWebhookConfiguration,
    review_version,
)
from orchestr8.api.cel.engine import EvaluationFailed
from orchestr8.api.machinery.defaults import apply_defaults
from orchestr8.api.patch import json_patch
from orchestr8.errors import Orchestr8Error
from orchestr8.logs import get_logger
from orchestr8.master.apiserver.admission.hooks.authorizer import authorizer_variables
from orchestr8.master.apiserver.admission.hooks.matching import conditions_hold, is_selected, matching_version
from orchestr8.master.apiserver.admission.hooks.review import AdmissionReview, convert_back, review_in_version
from orchestr8.master.apiserver.deadline import extend_deadline
from orchestr8.master.apiserver.deps import ApiDeps
from orchestr8.master.apiserver.fairness.threads import run_within_cpu_limit
from orchestr8.master.apiserver.messages import HttpError
from orchestr8.master.apiserver.versions import local_conversion
from orchestr8.master.apiserver.webhook_client import WebhookCallFailed, post_review
from orchestr8.store.view import View

_CONCURRENT_CALLS = 16  # per request; further calls wait


class DeniedStatus(msgspec.Struct, frozen=True):
    """The Status in a response that denies a request."""

    code: int = 0
    message: str = ""
    reason: str = ""


class AdmissionResponse(msgspec.Struct, frozen=True, rename="camel"):
    """The ``response`` of an AdmissionReview. ``patch`` is a JSON patch from a mutating webhook."""

    uid: str = ""
    allowed: bool = False
    status: DeniedStatus | None = None
    patch: bytes = b""
    patch_type: str = ""
    warnings: tuple[str, ...] = ()


class _Review(msgspec.Struct, frozen=True):
    response: AdmissionResponse | None = None


async def call_mutating_webhooks(deps: ApiDeps, view: View, review: AdmissionReview) -> tuple[Any, list[str]]:
    """Return the object as mutated by the webhooks, and their warnings. Raises HttpError."""
    warnings: list[str] = []
    changed_after: set[int] = set()  # webhooks whose result a later webhook modified
    webhooks = [webhook for each in view.list(MutatingWebhookConfiguration) for webhook in each.webhooks]
    for is_second_round in (False, True):
        for index, webhook in enumerate(webhooks):
            if is_second_round and (webhook.reinvocation_policy != "IfNeeded" or index not in changed_after):
                continue
            converted = await _review_for(deps, view, webhook, review, {})
            if converted is None:
                continue
            with extend_deadline(_timeout_seconds(webhook)):
                response = await _call_and_check(deps, webhook, converted)
            if response is None:
                continue
            warnings += response.warnings
            patched = _apply_patch(webhook, converted, response)
            if patched is not None and patched != converted.new:
                review = msgspec.structs.replace(review, new=await convert_back(deps, review, converted, patched))
                changed_after.update(range(index))
    return review.new, warnings


async def call_validating_webhooks(deps: ApiDeps, view: View, review: AdmissionReview) -> list[str]:
    """Return the warnings of all validating webhooks. If any deny the request, raise the first one's error."""
    versions: dict[str, AdmissionReview] = {}
    calls: list[tuple[ValidatingWebhook, AdmissionReview]] = []
    for webhook in [webhook for each in view.list(ValidatingWebhookConfiguration) for webhook in each.webhooks]:
        if (converted := await _review_for(deps, view, webhook, review, versions)) is not None:
            calls.append((webhook, converted))
    if not calls:
        return []
    responses: dict[int, AdmissionResponse | None] = {}
    errors: dict[int, HttpError] = {}
    limiter = trio.CapacityLimiter(_CONCURRENT_CALLS)

    async def call(index: int, webhook: ValidatingWebhook, converted: AdmissionReview) -> None:
        async with limiter:
            try:
                responses[index] = await _call_and_check(deps, webhook, converted)
            except HttpError as error:
                errors[index] = error

    with extend_deadline(max(_timeout_seconds(webhook) for webhook, _ in calls)):
        async with trio.open_nursery() as nursery:
            for index, (webhook, converted) in enumerate(calls):
                nursery.start_soon(call, index, webhook, converted)
    if errors:
        raise errors[min(errors)]
    return [
        warning for _, response in sorted(responses.items()) if response is not None for warning in response.warnings
    ]


def _timeout_seconds(webhook: ValidatingWebhook) -> float:
    return webhook.timeout_seconds or 10


async def _review_for(
    deps: ApiDeps, view: View, webhook: ValidatingWebhook, review: AdmissionReview, versions: dict[str, AdmissionReview]
) -> AdmissionReview | None:
    """Return the review in the version that the webhook wants, or None if the webhook does not match.

    ``versions`` caches the reviews that were converted for other webhooks. Raises HttpError.
    """
    version = matching_version(webhook.rules, review, webhook.match_policy != "Exact")
    if not version or not is_selected(review, webhook.namespace_selector, webhook.object_selector):
        return None
    converted = versions.get(version) or await review_in_version(deps, review, version)
    versions[version] = converted
    if not webhook.match_conditions:
        return converted
    variables = {**converted.variables, **authorizer_variables(view, review)}
    check_conditions = partial(conditions_hold, webhook.match_conditions, variables, CONDITION_VARIABLES)
    try:
        return (
            converted
            if await run_within_cpu_limit(check_conditions, f'the conditions of webhook "{webhook.name}"')
            else None
        )
    except EvaluationFailed as error:
        _fail_unless_ignored(webhook, error.message)
        return None


async def _call_and_check(
    deps: ApiDeps, webhook: ValidatingWebhook, review: AdmissionReview
) -> AdmissionResponse | None:
    """Return the webhook's response, or None if the call fails and failurePolicy is Ignore. Raises HttpError."""
    try:
        response = await call_webhook(deps, webhook, review)
    except WebhookCallFailed as error:
        _fail_unless_ignored(webhook, str(error))
        return None
    if response.allowed:
        return response
    status = response.status
    explanation = (status.message or status.reason) if status is not None else ""
    prefix = f'admission webhook "{webhook.name}" denied the request'
    raise HttpError(
        status.code if status is not None and 400 <= status.code < 600 else 400,
        (status.reason if status is not None else "") or "BadRequest",
        f"{prefix}: {explanation}" if explanation else f"{prefix} without explanation",
    )


def _fail_unless_ignored(webhook: ValidatingWebhook, reason: str) -> None:
    """Raise HttpError unless the webhook's failurePolicy is Ignore."""
    if webhook.failure_policy != "Ignore":
        raise HttpError(
            500, "InternalError", f'Internal error occurred: failed calling webhook "{webhook.name}": {reason}'
        )
    get_logger().warning("webhook ignored", webhook=webhook.name, reason=reason)


def _apply_patch(webhook: MutatingWebhook, review: AdmissionReview, response: AdmissionResponse) -> Any:
    """Return the object with the response's patch applied, or None if there is none. Raises HttpError if invalid."""
    if not response.patch or review.object is None:
        return None
    if response.patch_type != "JSONPatch":
        _fail_unless_ignored(webhook, f'unsupported patch type "{response.patch_type[:40]}"')
        return None
    kind = review.target.kind
    try:
        value = json_patch(review.object, msgspec.json.decode(response.patch))
        return apply_defaults(local_conversion.decode_object(kind, {**value, "apiVersion": kind.api_version})[0])
    except (Orchestr8Error, msgspec.MsgspecError) as error:
        _fail_unless_ignored(webhook, f"cannot apply its patch: {error}")
        return None


async def call_webhook(deps: ApiDeps, webhook: ValidatingWebhook, review: AdmissionReview) -> AdmissionResponse:
    """Send an admission review to the webhook and return its response. Raises WebhookCallFailed."""
    uid, version = deps.names.uid(), review_version(webhook.admission_review_versions)
    payload = {"kind": "AdmissionReview", "apiVersion": f"admission.k8s.io/{version}", "request": review.request(uid)}
    try:
        body = await post_review(deps, webhook.client_config, msgspec.json.encode(payload), _timeout_seconds(webhook))
        response = msgspec.json.decode(body, type=_Review).response
    except WebhookCallFailed as error:
        raise WebhookCallFailed(f"failed to call webhook: {error}") from error
    except (msgspec.MsgspecError, ValueError) as error:
        raise WebhookCallFailed(f"failed to call webhook: the response is not an AdmissionReview: {error}") from error
    if response is None:
        raise WebhookCallFailed("received invalid webhook response: webhook response was absent")
    if version == "v1beta1":  # v1beta1 responses need no uid or patchType
        return msgspec.structs.replace(response, patch_type="JSONPatch")
    if problem := _response_problem(webhook, response, uid):
        raise WebhookCallFailed(f"received invalid webhook response: {problem}")
    return response


def _response_problem(webhook: ValidatingWebhook, response: AdmissionResponse, uid: str) -> str:
    """Return what is wrong with a v1 response, or ""."""
    if response.uid != uid:
        return f'expected response.uid="{uid}", got "{response.uid[:80]}"'
    if isinstance(webhook, MutatingWebhook) and bool(response.patch) != bool(response.patch_type):
        has, lacks = ("patch", "patchType") if response.patch else ("patchType", "patch")
        return f"webhook returned response.{has} but not response.{lacks}"
    return ""
