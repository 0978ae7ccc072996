"""Webhook configurations, and the request-matching rules that they share with admission policies."""

from __future__ import annotations

import datetime as dt
from collections.abc import Callable, Iterable, Sequence
from typing import Annotated, Any, TypeVar
from urllib.parse import urlsplit

from orchestr8.api.cel.engine import Expression, compile_expression
from orchestr8.api.fields import ApiStruct, Int32, about, always, change, empty, fill
from orchestr8.api.machinery.columns import AGE, NAME, Cell, Column, age
from orchestr8.api.machinery.kind import Kind
from orchestr8.api.meta import LabelSelector, Object
from orchestr8.api.validation import syntax
from orchestr8.api.validation.field_errors import FieldErrors
from orchestr8.api.validation.metadata import check_selector
from orchestr8.errors import BadRequest

GROUP = "admissionregistration.k8s.io"


class RuleWithOperations(ApiStruct, frozen=True, kw_only=True):
    """A RuleWithOperations matches requests by operation and resource. All lists must match; "*" matches all."""

    api_groups: Annotated[tuple[str, ...], about("API groups of the resources.")] = ()
    api_versions: Annotated[tuple[str, ...], about("API versions of the resources.")] = ()
    operations: Annotated[tuple[str, ...], about("CREATE, UPDATE, DELETE, CONNECT or *.")] = ()
    resources: Annotated[tuple[str, ...], about("Resources, such as pods, pods/status, pods/* or */scale.")] = ()
    scope: Annotated[str | None, about("Cluster, Namespaced or * for both.")] = None


class MatchCondition(ApiStruct, frozen=True, kw_only=True):
    """A MatchCondition is an additional condition on a request, written in the Common Expression Language (CEL)."""

    expression: Annotated[str, about("CEL expression that must be true. It can use object, oldObject and request.")] = (
        always("")
    )
    name: Annotated[str, about("Name of the condition, used in messages.")] = always("")


class ServiceReference(ApiStruct, frozen=True, kw_only=True):
    """A ServiceReference identifies the Service in front of a webhook."""

    name: Annotated[str, about("Name of the Service.")] = always("")
    namespace: Annotated[str, about("Namespace of the Service.")] = always("")
    path: Annotated[str | None, about("URL path to send requests to.", zero_matters=True)] = None
    port: Annotated[Int32 | None, about("Port of the Service. Defaults to 443.", zero_matters=True)] = None


REVIEW_VERSIONS = ("v1", "v1beta1")


def review_version(supported: Iterable[str]) -> str:
    """Return the first review version that both the webhook and we support, or "" if there is none."""
    return next((each for each in supported if each in REVIEW_VERSIONS), "")


class WebhookClientConfig(ApiStruct, frozen=True, kw_only=True):
    """WebhookClientConfig describes how to reach a webhook."""

    ca_bundle: Annotated[bytes | None, about("PEM CA bundle used to verify the webhook's certificate.")] = None
    service: Annotated[ServiceReference | None, about("Service in front of the webhook.")] = None
    url: Annotated[str | None, about("URL of the webhook, usually outside the cluster.", zero_matters=True)] = None


class ValidatingWebhook(ApiStruct, frozen=True, kw_only=True):
    """A ValidatingWebhook is a server that accepts or rejects requests."""

    admission_review_versions: Annotated[
        tuple[str, ...], about("AdmissionReview versions that the webhook supports.")
    ] = ()
    client_config: Annotated[WebhookClientConfig, about("How to reach the webhook.")] = empty(WebhookClientConfig)
    failure_policy: Annotated[str | None, about("What to do if the call to the webhook fails: Fail or Ignore.")] = None
    match_conditions: Annotated[
        tuple[MatchCondition, ...], about("Conditions that must all be true.", merge_key="name")
    ] = ()
    match_policy: Annotated[str | None, about("Exact, or Equivalent to also match other versions of a resource.")] = (
        None
    )
    name: Annotated[str, about("Fully qualified name of the webhook, used in messages.")] = always("")
    namespace_selector: Annotated[LabelSelector | None, about("Selects namespaces by label.")] = None
    object_selector: Annotated[LabelSelector | None, about("Selects objects by label.")] = None
    rules: Annotated[tuple[RuleWithOperations, ...], about("Requests to send. At least one rule must match.")] = ()
    side_effects: Annotated[str, about("Side effects of the webhook: None or NoneOnDryRun.")] = always("")
    timeout_seconds: Annotated[Int32 | None, about("Timeout of a call, from 1 to 30 seconds.", zero_matters=True)] = (
        None
    )


class MutatingWebhook(ValidatingWebhook, frozen=True, kw_only=True):
    """A MutatingWebhook is a server that accepts or rejects requests and may modify their objects."""

    reinvocation_policy: Annotated[
        str | None, about("Never, or IfNeeded to call it again if a later step changes the object.")
    ] = None


class ValidatingWebhookConfiguration(Object, frozen=True, kw_only=True):
    """A ValidatingWebhookConfiguration lists webhooks that are called in parallel, after all mutating webhooks."""

    api_version: str = always(f"{GROUP}/v1")
    kind: str = always("ValidatingWebhookConfiguration")
    webhooks: Annotated[tuple[ValidatingWebhook, ...], about("The webhooks to call.", merge_key="name")] = ()


class MutatingWebhookConfiguration(Object, frozen=True, kw_only=True):
    """A MutatingWebhookConfiguration lists webhooks that are called in sequence, before validation."""

    api_version: str = always(f"{GROUP}/v1")
    kind: str = always("MutatingWebhookConfiguration")
    webhooks: Annotated[tuple[MutatingWebhook, ...], about("The webhooks to call.", merge_key="name")] = ()


C = TypeVar("C", bound=WebhookClientConfig)
R = TypeVar("R", bound=RuleWithOperations)
EVERYTHING = LabelSelector()


def default_webhooks(configuration: ValidatingWebhookConfiguration | MutatingWebhookConfiguration) -> Any:
    return change(configuration, webhooks=tuple(_default_webhook(each) for each in configuration.webhooks))


def default_rules(rules: tuple[R, ...]) -> tuple[R, ...]:
    return tuple(fill(rule, scope="*") for rule in rules)


def default_client(client: C) -> C:
    client = change(client, ca_bundle=client.ca_bundle or None)
    return client if client.service is None else change(client, service=fill(client.service, port=443))


def _default_webhook(webhook: ValidatingWebhook) -> ValidatingWebhook:
    if isinstance(webhook, MutatingWebhook):
        webhook = fill(webhook, reinvocation_policy="Never")
    return fill(
        change(webhook, client_config=default_client(webhook.client_config), rules=default_rules(webhook.rules)),
        failure_policy="Fail",
        match_policy="Equivalent",
        namespace_selector=EVERYTHING,
        object_selector=EVERYTHING,
        timeout_seconds=10,
    )


CONDITION_VARIABLES = ("authorizer", "authorizer.requestResource", "object", "oldObject", "request")
POLICY_VARIABLES = ("namespaceObject", *CONDITION_VARIABLES, "params", "variables")
_OPERATIONS = ("*", "CONNECT", "CREATE", "DELETE", "UPDATE")
_MAX_CONDITIONS = 64


def check_webhooks(
    errors: FieldErrors, configuration: ValidatingWebhookConfiguration | MutatingWebhookConfiguration
) -> None:
    names = [webhook.name for webhook in configuration.webhooks]
    for index, webhook in enumerate(configuration.webhooks):
        path = f"webhooks[{index}]"
        if webhook.name in names[:index]:
            errors.duplicate(f"{path}.name", webhook.name)
        _check_webhook(errors, webhook, path)


def check_review_versions(errors: FieldErrors, supported: Sequence[str], path: str) -> None:
    expectation = f"must include at least one of {', '.join(REVIEW_VERSIONS)}"
    if not supported:
        errors.required(path, expectation)
    elif not review_version(supported):
        errors.invalid(path, list(supported), expectation)


def _check_webhook(errors: FieldErrors, webhook: ValidatingWebhook, path: str) -> None:
    if syntax.subdomain(webhook.name) or webhook.name.count(".") < 2:
        errors.invalid(
            f"{path}.name", webhook.name, "should be a domain with at least three segments separated by dots"
        )
    check_review_versions(errors, webhook.admission_review_versions, f"{path}.admissionReviewVersions")
    errors.one_of(f"{path}.failurePolicy", webhook.failure_policy, ("Fail", "Ignore"))
    errors.one_of(f"{path}.matchPolicy", webhook.match_policy, ("Equivalent", "Exact"))
    errors.one_of(f"{path}.sideEffects", webhook.side_effects, ("None", "NoneOnDryRun"), optional=False)
    if isinstance(webhook, MutatingWebhook):
        errors.one_of(f"{path}.reinvocationPolicy", webhook.reinvocation_policy, ("IfNeeded", "Never"))
    if not 1 <= (webhook.timeout_seconds or 0) <= 30:
        errors.invalid(f"{path}.timeoutSeconds", webhook.timeout_seconds, "must be between 1 and 30 seconds")
    check_rules(errors, webhook.rules, f"{path}.rules")
    check_selectors(errors, webhook.namespace_selector, webhook.object_selector, path)
    check_conditions(errors, webhook.match_conditions, f"{path}.matchConditions", CONDITION_VARIABLES)
    check_client(errors, webhook.client_config, f"{path}.clientConfig")


def check_client(errors: FieldErrors, client: WebhookClientConfig, path: str) -> None:
    if (client.url is None) == (client.service is None):
        errors.required(path, "exactly one of url or service is required")
    elif client.url is not None:
        try:
            url = urlsplit(client.url)
            is_valid = url.scheme == "https" and bool(url.hostname) and url.port != 0
        except ValueError:  # malformed brackets or port
            is_valid = False
        if not is_valid:
            errors.invalid(f"{path}.url", client.url, "must be an https:// URL with a host")
        elif url.username or url.query or url.fragment:
            errors.invalid(f"{path}.url", client.url, "must not contain a user, query or fragment")
    elif client.service is not None:
        for field, value in (("name", client.service.name), ("namespace", client.service.namespace)):
            if not value:
                errors.required(f"{path}.service.{field}")
        if problem := syntax.port(client.service.port or 0):
            errors.invalid(f"{path}.service.port", client.service.port, problem)
        if client.service.path and not client.service.path.startswith("/"):
            errors.invalid(f"{path}.service.path", client.service.path, "must start with a '/'")


def check_rules(errors: FieldErrors, rules: Sequence[RuleWithOperations], path: str) -> None:
    for index, rule in enumerate(rules):
        item_path = f"{path}[{index}]"
        for field, values in (
            ("apiGroups", rule.api_groups),
            ("apiVersions", rule.api_versions),
            ("operations", rule.operations),
            ("resources", rule.resources),
        ):
            if not values:
                errors.required(f"{item_path}.{field}")
            elif "*" in values and len(values) > 1 and field != "resources":
                errors.invalid(f"{item_path}.{field}", list(values), "if '*' is present, must not specify others")
        for number, operation in enumerate(rule.operations):
            errors.one_of(f"{item_path}.operations[{number}]", operation, _OPERATIONS, optional=False)
        errors.one_of(f"{item_path}.scope", rule.scope, ("*", "Cluster", "Namespaced"))


def check_selectors(
    errors: FieldErrors, namespaces: LabelSelector | None, objects: LabelSelector | None, path: str
) -> None:
    for field, selector in (("namespaceSelector", namespaces), ("objectSelector", objects)):
        if selector is not None:
            check_selector(errors, selector, f"{path}.{field}")


def check_conditions(
    errors: FieldErrors, conditions: Sequence[MatchCondition], path: str, variables: tuple[str, ...]
) -> None:
    if len(conditions) > _MAX_CONDITIONS:
        errors.too_many(path, len(conditions), _MAX_CONDITIONS)
        return
    for index, condition in enumerate(conditions):
        if problem := syntax.qualified_name(condition.name):
            errors.invalid(f"{path}[{index}].name", condition.name, problem)
        check_expression(errors, condition.expression, f"{path}[{index}].expression", variables, "BOOL")


def check_expression(
    errors: FieldErrors,
    expression: str,
    path: str,
    variables: tuple[str, ...],
    expected_type: str = "",
    compile_: Callable[[str, tuple[str, ...]], Expression] = compile_expression,
) -> None:
    """Check that an expression compiles and evaluates to ``expected_type``. "" accepts any type."""
    if not expression.strip():
        errors.required(path)
        return
    try:
        type_name = compile_(expression, variables).type_name
    except BadRequest as error:
        errors.invalid(path, expression, f"compilation failed: {error.message}")
        return
    if expected_type and type_name not in (expected_type, "DYN"):
        errors.invalid(path, expression, f"must evaluate to {expected_type.lower()}")


def _row(configuration: ValidatingWebhookConfiguration | MutatingWebhookConfiguration, now: dt.datetime) -> list[Cell]:
    meta = configuration.metadata
    return [meta.name, len(configuration.webhooks), age(meta.creation_timestamp, now)]


KINDS: tuple[Kind, ...] = tuple(
    Kind(
        cls=cls,
        categories=("api-extensions",),
        namespaced=False,
        generation=True,
        defaults=default_webhooks,
        validate=check_webhooks,
        columns=(NAME, Column("Webhooks", "Number of webhooks.", type="integer"), AGE),
        row=_row,
    )
    for cls in (ValidatingWebhookConfiguration, MutatingWebhookConfiguration)
)
