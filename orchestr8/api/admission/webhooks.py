"""Define webhook configurations, and the choice of requests that they share with policies."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from typing import Annotated, Any, TypeVar
from urllib.parse import urlsplit

from orchestr8.api import syntax
from orchestr8.api.cel.engine import Expression, compile_expression
from orchestr8.api.field_errors import FieldErrors
from orchestr8.api.fields import ApiStruct, Int32, about, always, change, empty, fill
from orchestr8.api.kind import Kind
from orchestr8.api.meta import LabelSelector, Object
from orchestr8.api.metadata_rules import check_selector
from orchestr8.errors import BadRequest

GROUP = "admissionregistration.k8s.io"


class RuleWithOperations(ApiStruct, frozen=True, kw_only=True):
    """A RuleWithOperations matches requests by operation and resource. All lists must match; "*" matches all."""

    api_groups: Annotated[tuple[str, ...], about("Groups of the resources.")] = ()
    api_versions: Annotated[tuple[str, ...], about("Versions of the resources.")] = ()
    operations: Annotated[tuple[str, ...], about("CREATE, UPDATE, DELETE, CONNECT or *.")] = ()
    resources: Annotated[tuple[str, ...], about("Resources, such as pods, pods/status, pods/* or */scale.")] = ()
    scope: Annotated[str | None, about("Cluster, Namespaced or * for both.")] = None


class MatchCondition(ApiStruct, frozen=True, kw_only=True):
    """A MatchCondition is a further condition on a request, in the Common Expression Language."""

    expression: Annotated[str, about("Must be true; object, oldObject and request are what is asked for.")] = always("")
    name: Annotated[str, about("Name of the condition, for messages.")] = always("")


class ServiceReference(ApiStruct, frozen=True, kw_only=True):
    """A ServiceReference names the Service of the cluster that a webhook is behind."""

    name: Annotated[str, about("Name of the Service.")] = always("")
    namespace: Annotated[str, about("Namespace of the Service.")] = always("")
    path: Annotated[str | None, about("Path to ask under.")] = None
    port: Annotated[Int32 | None, about("Port of the Service; 443 if not given.", zero_matters=True)] = None


REVIEW_VERSIONS = ("v1", "v1beta1")


def review_version(read: Iterable[str]) -> str:
    """Return the first review version that the webhook reads and we write, or "" when there is none."""
    return next((each for each in read if each in REVIEW_VERSIONS), "")


class WebhookClientConfig(ApiStruct, frozen=True, kw_only=True):
    """WebhookClientConfig describes how to reach a webhook."""

    ca_bundle: Annotated[bytes | None, about("PEM of the authorities whose certificates it may show.")] = None
    service: Annotated[ServiceReference | None, about("The Service that it is behind.")] = None
    url: Annotated[str | None, about("Its address, outside the cluster as a rule.", zero_matters=True)] = None


class ValidatingWebhook(ApiStruct, frozen=True, kw_only=True):
    """A ValidatingWebhook is a server that is asked whether to accept a request."""

    admission_review_versions: Annotated[
        tuple[str, ...], about("Versions of the review that the webhook understands.")
    ] = ()
    client_config: Annotated[WebhookClientConfig, about("How to reach the webhook.")] = empty(WebhookClientConfig)
    failure_policy: Annotated[str | None, about("What to do when the webhook does not answer: Fail or Ignore.")] = None
    match_conditions: Annotated[
        tuple[MatchCondition, ...], about("Conditions that must all hold.", merge_key="name")
    ] = ()
    match_policy: Annotated[str | None, about("Exact, or Equivalent: other versions of a resource count too.")] = None
    name: Annotated[str, about("A domain name, for messages.")] = always("")
    namespace_selector: Annotated[LabelSelector | None, about("Labels of the namespaces it is asked for.")] = None
    object_selector: Annotated[LabelSelector | None, about("Labels of the objects it is asked for.")] = None
    rules: Annotated[tuple[RuleWithOperations, ...], about("The requests it is asked about; one must fit.")] = ()
    side_effects: Annotated[str, about("None, or NoneOnDryRun.")] = always("")
    timeout_seconds: Annotated[Int32 | None, about("How long to wait for an answer, 1 to 30 s.", zero_matters=True)] = (
        None
    )


class MutatingWebhook(ValidatingWebhook, frozen=True, kw_only=True):
    """A MutatingWebhook is a server that is asked whether to accept a request and may change its object."""

    reinvocation_policy: Annotated[
        str | None, about("IfNeeded: ask again when others changed the object after it.")
    ] = None


class ValidatingWebhookConfiguration(Object, frozen=True, kw_only=True):
    """A ValidatingWebhookConfiguration lists webhooks that are called after all mutating ones, in parallel."""

    api_version: str = always(f"{GROUP}/v1")
    kind: str = always("ValidatingWebhookConfiguration")
    webhooks: Annotated[tuple[ValidatingWebhook, ...], about("The webhooks to call.", merge_key="name")] = ()


class MutatingWebhookConfiguration(Object, frozen=True, kw_only=True):
    """A MutatingWebhookConfiguration lists webhooks that are called first, one after the other."""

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
_CONDITIONS = 64


def check_webhooks(
    errors: FieldErrors, configuration: ValidatingWebhookConfiguration | MutatingWebhookConfiguration
) -> None:
    names = [webhook.name for webhook in configuration.webhooks]
    for index, webhook in enumerate(configuration.webhooks):
        path = f"webhooks[{index}]"
        if webhook.name in names[:index]:
            errors.duplicate(f"{path}.name", webhook.name)
        _check_webhook(errors, webhook, path)


def check_review_versions(errors: FieldErrors, read: Sequence[str], path: str) -> None:
    expectation = f"must include at least one of {', '.join(REVIEW_VERSIONS)}"
    if not read:
        errors.required(path, expectation)
    elif not review_version(read):
        errors.invalid(path, list(read), expectation)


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
            whole = url.scheme == "https" and bool(url.hostname) and url.port != 0
        except ValueError:  # brackets or a port that make no sense
            whole = False
        if not whole:
            errors.invalid(f"{path}.url", client.url, "must be an https:// address with a host")
        elif url.username or url.query or url.fragment:
            errors.invalid(f"{path}.url", client.url, "must have neither user, query nor fragment")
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
    if len(conditions) > _CONDITIONS:
        errors.too_many(path, len(conditions), _CONDITIONS)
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
    """Check that an expression compiles and has a value of the type ``wanted``; "" accepts any type."""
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


KINDS: tuple[Kind, ...] = (
    Kind(
        cls=ValidatingWebhookConfiguration,
        categories=("api-extensions",),
        namespaced=False,
        generation=True,
        defaults=default_webhooks,
        validate=check_webhooks,
    ),
    Kind(
        cls=MutatingWebhookConfiguration,
        categories=("api-extensions",),
        namespaced=False,
        generation=True,
        defaults=default_webhooks,
        validate=check_webhooks,
    ),
)
