"""Define the models of CustomResourceDefinition, a kind that users add, and of its schemas.

Schemas are OpenAPI v3, cut down to what Kubernetes allows. Source: the Kubernetes API reference.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Annotated, Any

import msgspec

from orchestr8.api.admission.webhooks import ServiceReference, WebhookClientConfig
from orchestr8.api.fields import ApiStruct, Int32, Int64, Time, about, always, empty
from orchestr8.api.meta import Object


def _named(name: str, default: Any = None) -> Any:
    return msgspec.field(name=name, default=default)


class ValidationRule(ApiStruct, frozen=True, kw_only=True):
    """A ValidationRule is a rule written in the Common Expression Language."""

    rule: Annotated[str, about("The expression that must be true; self is the value it stands at.")] = always("")
    field_path: Annotated[str | None, about("Which field below the value an error names, such as .spec.size.")] = None
    message: Annotated[str | None, about("What to say when the rule is broken.")] = None
    message_expression: Annotated[str | None, about("An expression that makes the message.")] = None
    optional_old_self: Annotated[
        bool | None, about("Hold new values against the rule too; oldSelf is then optional.", zero_matters=True)
    ] = None
    reason: Annotated[str | None, about("What sort of error it is, such as FieldValueForbidden.")] = None


class ExternalDocumentation(ApiStruct, frozen=True, kw_only=True):
    """ExternalDocumentation links to further documentation."""

    description: Annotated[str | None, about("What is to be found there.")] = None
    url: Annotated[str | None, about("The page.")] = None


class JSONSchemaProps(ApiStruct, frozen=True, kw_only=True):
    """JSONSchemaProps is an OpenAPI v3 schema of one value, with the extensions of Kubernetes."""

    additional_items: Annotated[Any, about("Not allowed.")] = None
    additional_properties: Annotated[
        JSONSchemaProps | bool | None,
        about("The schema of every value of a map; false: no other keys.", zero_matters=True),
    ] = None
    all_of: Annotated[tuple[JSONSchemaProps, ...], about("Schemas that must all fit.")] = ()
    any_of: Annotated[tuple[JSONSchemaProps, ...], about("Schemas of which one must fit.")] = ()
    default: Annotated[Any, about("The value of a field that is not given.")] = None
    definitions: Annotated[Any, about("Not allowed.")] = None
    dependencies: Annotated[Any, about("Not allowed.")] = None
    description: Annotated[str | None, about("What the value is, for people.")] = None
    enum: Annotated[tuple[Any, ...], about("The only values allowed.")] = ()
    example: Annotated[Any, about("A value for people to see.")] = None
    exclusive_maximum: Annotated[bool | None, about("Whether the maximum itself is too much.")] = None
    exclusive_minimum: Annotated[bool | None, about("Whether the minimum itself is too little.")] = None
    external_docs: Annotated[ExternalDocumentation | None, about("Where to read more.")] = None
    format: Annotated[str | None, about("How a text or number is to be read, such as date-time.")] = None
    id: Annotated[str | None, about("Not allowed.")] = None
    items: Annotated[JSONSchemaProps | None, about("The schema of every item of a list.")] = None
    max_items: Annotated[Int64 | None, about("The most items that a list may have.", zero_matters=True)] = None
    max_length: Annotated[Int64 | None, about("The most characters that a text may have.", zero_matters=True)] = None
    max_properties: Annotated[Int64 | None, about("The most keys that a map may have.", zero_matters=True)] = None
    maximum: Annotated[float | None, about("The largest number allowed.")] = None
    min_items: Annotated[Int64 | None, about("The fewest items that a list may have.", zero_matters=True)] = None
    min_length: Annotated[Int64 | None, about("The fewest characters that a text may have.", zero_matters=True)] = None
    min_properties: Annotated[Int64 | None, about("The fewest keys that a map may have.", zero_matters=True)] = None
    minimum: Annotated[float | None, about("The smallest number allowed.")] = None
    multiple_of: Annotated[float | None, about("What a number must be a multiple of.")] = None
    not_: Annotated[JSONSchemaProps | None, about("A schema that must not fit.")] = _named("not")
    nullable: Annotated[bool | None, about("Whether null is a value too.")] = None
    one_of: Annotated[tuple[JSONSchemaProps, ...], about("Schemas of which exactly one must fit.")] = ()
    pattern: Annotated[str | None, about("A regular expression that is found in the text.")] = None
    pattern_properties: Annotated[Any, about("Not allowed.")] = None
    properties: Annotated[dict[str, JSONSchemaProps], about("The fields of an object, each with its schema.")] = {}
    ref: Annotated[str | None, about("Not allowed.")] = _named("$ref")
    required: Annotated[tuple[str, ...], about("Fields that must be given.")] = ()
    schema: Annotated[str | None, about("Not allowed.")] = _named("$schema")
    title: Annotated[str | None, about("A heading, for people.")] = None
    type: Annotated[str | None, about("object, array, string, integer, number or boolean.")] = None
    unique_items: Annotated[bool | None, about("Not allowed to be true; a list of type set is.")] = None
    embedded_resource: Annotated[bool | None, about("The value is a whole object with kind and metadata.")] = _named(
        "x-kubernetes-embedded-resource"
    )
    int_or_string: Annotated[bool | None, about("The value is a whole number or a text.")] = _named(
        "x-kubernetes-int-or-string"
    )
    list_map_keys: Annotated[tuple[str, ...], about("The fields that tell the items of a map list apart.")] = _named(
        "x-kubernetes-list-map-keys", ()
    )
    list_type: Annotated[str | None, about("atomic, set or map: what the items of a list are to each other.")] = _named(
        "x-kubernetes-list-type"
    )
    map_type: Annotated[str | None, about("granular, or atomic for an object that has one owner.")] = _named(
        "x-kubernetes-map-type"
    )
    preserve_unknown_fields: Annotated[
        bool | None, about("Keep fields that the schema does not name.", zero_matters=True)
    ] = _named("x-kubernetes-preserve-unknown-fields")
    validations: Annotated[
        tuple[ValidationRule, ...], about("Rules in the Common Expression Language.", merge_key="rule")
    ] = _named("x-kubernetes-validations", ())


GROUP = "apiextensions.k8s.io"
CLEANUP_FINALIZER = "customresourcecleanup.apiextensions.k8s.io"


class CustomResourceDefinitionNames(ApiStruct, frozen=True, kw_only=True):
    """CustomResourceDefinitionNames lists the names of a custom kind and of its objects."""

    categories: Annotated[tuple[str, ...], about("Groups of kinds it is listed with, such as all.")] = ()
    kind: Annotated[str, about("Name of the kind, in capitals and singular, such as CronTab.")] = always("")
    list_kind: Annotated[str | None, about("Name of a list of its objects; kind and List if not given.")] = None
    plural: Annotated[str, about("Name in paths, such as crontabs.")] = always("")
    short_names: Annotated[tuple[str, ...], about("Shorter names for the command line.")] = ()
    singular: Annotated[str | None, about("Name of one object; the kind in small letters if not given.")] = None


class CustomResourceColumnDefinition(ApiStruct, frozen=True, kw_only=True):
    """A CustomResourceColumnDefinition describes a column in the tables of a custom kind."""

    description: Annotated[str | None, about("What the column shows, for people.")] = None
    format: Annotated[str | None, about("How a text or number is to be read, such as date-time.")] = None
    json_path: Annotated[str, about("Where the value is, such as .spec.replicas.")] = always("")
    name: Annotated[str, about("The heading.")] = always("")
    priority: Annotated[Int32 | None, about("0: always shown; more: only in wide tables.")] = None
    type: Annotated[str, about("integer, number, string, boolean or date.")] = always("")


class CustomResourceSubresourceScale(ApiStruct, frozen=True, kw_only=True):
    """CustomResourceSubresourceScale says which fields of an object the scale subresource reads and writes."""

    label_selector_path: Annotated[str | None, about("Where its pods' selector is, as a text.")] = None
    spec_replicas_path: Annotated[str, about("Where the wanted number is, such as .spec.replicas.")] = always("")
    status_replicas_path: Annotated[str, about("Where the present number is, such as .status.replicas.")] = always("")


class CustomResourceSubresources(ApiStruct, frozen=True, kw_only=True):
    """CustomResourceSubresources lists the subresources that objects of a custom kind have."""

    scale: Annotated[CustomResourceSubresourceScale | None, about("Serve /scale.")] = None
    status: Annotated[
        dict[str, Any] | None, about("Serve /status: the status is written there and nowhere else.", zero_matters=True)
    ] = None


class SelectableField(ApiStruct, frozen=True, kw_only=True):
    """A SelectableField is a field that field selectors can use in lists and watches."""

    json_path: Annotated[str, about("Where the field is, such as .spec.color.")] = always("")


class CustomResourceValidation(ApiStruct, frozen=True, kw_only=True):
    """CustomResourceValidation holds the schema that objects are checked against."""

    open_api_v3_schema: Annotated[JSONSchemaProps | None, about("The schema of a whole object.")] = None


class CustomResourceDefinitionVersion(ApiStruct, frozen=True, kw_only=True):
    """CustomResourceDefinitionVersion describes one version of a custom kind."""

    additional_printer_columns: Annotated[
        tuple[CustomResourceColumnDefinition, ...], about("Columns that tables show beside the name.")
    ] = ()
    deprecated: Annotated[bool | None, about("Warn whoever uses this version.")] = None
    deprecation_warning: Annotated[str | None, about("The warning, instead of the usual words.", zero_matters=True)] = (
        None
    )
    name: Annotated[str, about("Name of the version, such as v1beta1.")] = always("")
    schema: Annotated[CustomResourceValidation | None, about("What objects of this version look like.")] = None
    selectable_fields: Annotated[tuple[SelectableField, ...], about("Fields that field selectors can use.")] = ()
    served: Annotated[bool, about("Whether the API answers for this version.")] = always(False)
    storage: Annotated[bool, about("Whether objects are kept in this version; exactly one is.")] = always(False)
    subresources: Annotated[CustomResourceSubresources | None, about("Which subresources there are.")] = None


class ConversionServiceReference(ServiceReference, frozen=True, kw_only=True):
    """A ServiceReference names the Service of the cluster that a conversion webhook is behind."""


class ConversionClientConfig(WebhookClientConfig, frozen=True, kw_only=True):
    """WebhookClientConfig describes how to reach a conversion webhook."""

    service: Annotated[ConversionServiceReference | None, about("The Service that it is behind.")] = None


class WebhookConversion(ApiStruct, frozen=True, kw_only=True):
    """WebhookConversion describes the webhook that converts objects between versions."""

    client_config: Annotated[ConversionClientConfig | None, about("How to reach the webhook.")] = None
    conversion_review_versions: Annotated[
        tuple[str, ...], about("Versions of the review that the webhook understands.")
    ] = always(())


class CustomResourceConversion(ApiStruct, frozen=True, kw_only=True):
    """CustomResourceConversion describes how objects are converted between versions."""

    strategy: Annotated[
        str, about("None: only the version's name changes. Webhook: a webhook converts the object.")
    ] = always("")
    webhook: Annotated[WebhookConversion | None, about("The webhook to call, for the strategy Webhook.")] = None


class CustomResourceDefinitionSpec(ApiStruct, frozen=True, kw_only=True):
    """CustomResourceDefinitionSpec describes a custom kind: its group, names, scope and versions."""

    conversion: Annotated[CustomResourceConversion | None, about("How objects get from version to version.")] = None
    group: Annotated[str, about("Group of the kind, a domain name.")] = always("")
    names: Annotated[CustomResourceDefinitionNames, about("What the kind is called.")] = empty(
        CustomResourceDefinitionNames
    )
    preserve_unknown_fields: Annotated[bool | None, about("Only false is allowed.")] = None
    scope: Annotated[str, about("Namespaced or Cluster.")] = always("")
    versions: Annotated[tuple[CustomResourceDefinitionVersion, ...], about("The versions of the kind.")] = always(())


class CustomResourceDefinitionCondition(ApiStruct, frozen=True, kw_only=True):
    """CustomResourceDefinitionCondition describes one aspect of the state of a CustomResourceDefinition."""

    last_transition_time: Annotated[Time | None, about("When it changed last.")] = None
    message: Annotated[str | None, about("Explanation for people.")] = None
    observed_generation: Annotated[Int64 | None, about("The generation of the spec that this was computed from.")] = (
        None
    )
    reason: Annotated[str | None, about("Explanation in one word, for programs.")] = None
    status: Annotated[str, about("True, False or Unknown.")] = always("")
    type: Annotated[str, about("Type of the condition: NamesAccepted, Established or Terminating.")] = always("")


class CustomResourceDefinitionStatus(ApiStruct, frozen=True, kw_only=True):
    """CustomResourceDefinitionStatus describes the observed state of a CustomResourceDefinition."""

    accepted_names: Annotated[CustomResourceDefinitionNames, about("The names it is served under.")] = empty(
        CustomResourceDefinitionNames
    )
    conditions: Annotated[
        tuple[CustomResourceDefinitionCondition, ...],
        about("Whether its names are free, and whether it is served.", map_keys=("type",)),
    ] = always(())
    observed_generation: Annotated[Int64 | None, about("The generation of the spec that this was computed from.")] = (
        None
    )
    stored_versions: Annotated[tuple[str, ...], about("Versions in which objects were ever kept.")] = always(())


class CustomResourceDefinition(Object, frozen=True, kw_only=True):
    """A CustomResourceDefinition adds a custom kind to the API, with its names, versions and schemas."""

    api_version: str = always(f"{GROUP}/v1")
    kind: str = always("CustomResourceDefinition")
    spec: Annotated[CustomResourceDefinitionSpec, about("Desired state.")] = empty(CustomResourceDefinitionSpec)
    status: Annotated[CustomResourceDefinitionStatus, about("Observed state; set by the system, not by users.")] = (
        empty(CustomResourceDefinitionStatus)
    )


def storage_version(definition: CustomResourceDefinition) -> str:
    """Return the version that objects are stored in, or "" for a definition that names none."""
    return next((version.name for version in definition.spec.versions if version.storage), "")


def schemas_of(definition: CustomResourceDefinition) -> Iterator[tuple[str, JSONSchemaProps, bool]]:
    """Yield the schema of each value in each version, with its path and whether it is that of a whole object."""
    for index, version in enumerate(definition.spec.versions):
        if version.schema is not None and (root := version.schema.open_api_v3_schema) is not None:
            for path, schema in _parts(root, f"spec.versions[{index}].schema.openAPIV3Schema"):
                yield path, schema, schema is root


def _parts(schema: JSONSchemaProps, path: str) -> Iterator[tuple[str, JSONSchemaProps]]:
    yield path, schema
    for name, each in schema.properties.items():
        yield from _parts(each, f"{path}.properties[{name}]")
    if isinstance(schema.additional_properties, JSONSchemaProps):
        yield from _parts(schema.additional_properties, f"{path}.additionalProperties")
    if schema.items is not None:
        yield from _parts(schema.items, f"{path}.items")
