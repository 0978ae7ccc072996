"""CustomResourceDefinition, which adds a user-defined kind, and its schemas.

Schemas are the subset of OpenAPI v3 that Kubernetes allows. Source: the Kubernetes API reference.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Annotated, Any

import msgspec

from orchestr8.api.admission.webhooks import ServiceReference, WebhookClientConfig
from orchestr8.api.fields import ApiStruct, Int32, Int64, Time, about, always, empty
from orchestr8.api.meta import Object


def _renamed_field(name: str, default: Any = None) -> Any:
    return msgspec.field(name=name, default=default)


class ValidationRule(ApiStruct, frozen=True, kw_only=True):
    """A ValidationRule is a rule written in the Common Expression Language."""

    rule: Annotated[str, about("CEL expression that must be true. self is the value being validated.")] = always("")
    field_path: Annotated[str | None, about("Relative path to report the error at, such as .spec.size.")] = None
    message: Annotated[str | None, about("Error message for a value that violates the rule.")] = None
    message_expression: Annotated[str | None, about("CEL expression that produces the error message.")] = None
    optional_old_self: Annotated[
        bool | None, about("Also evaluate the rule for new values, with oldSelf as an optional.", zero_matters=True)
    ] = None
    reason: Annotated[str | None, about("Reason of the error, such as FieldValueForbidden.")] = None


class ExternalDocumentation(ApiStruct, frozen=True, kw_only=True):
    """ExternalDocumentation links to further documentation."""

    description: Annotated[str | None, about("Description of the documentation.")] = None
    url: Annotated[str | None, about("URL of the documentation.")] = None


class JSONSchemaProps(ApiStruct, frozen=True, kw_only=True):
    """JSONSchemaProps is an OpenAPI v3 schema of one value, with the extensions of Kubernetes."""

    additional_items: Annotated[Any, about("Not supported in custom resource schemas.")] = None
    additional_properties: Annotated[
        JSONSchemaProps | bool | None,
        about("Schema for the values of a map, or false to forbid additional keys.", zero_matters=True),
    ] = None
    all_of: Annotated[tuple[JSONSchemaProps, ...], about("Schemas that must all match.")] = ()
    any_of: Annotated[tuple[JSONSchemaProps, ...], about("Schemas of which at least one must match.")] = ()
    default: Annotated[Any, about("Value to use if the field is omitted.")] = None
    definitions: Annotated[Any, about("Not supported in custom resource schemas.")] = None
    dependencies: Annotated[Any, about("Not supported in custom resource schemas.")] = None
    description: Annotated[str | None, about("Human-readable description of the value.")] = None
    enum: Annotated[tuple[Any, ...], about("The allowed values.")] = ()
    example: Annotated[Any, about("Example value, for documentation.")] = None
    exclusive_maximum: Annotated[bool | None, about("Whether the maximum itself is excluded.")] = None
    exclusive_minimum: Annotated[bool | None, about("Whether the minimum itself is excluded.")] = None
    external_docs: Annotated[ExternalDocumentation | None, about("Link to further documentation.")] = None
    format: Annotated[str | None, about("Format of a string or number, such as date-time.")] = None
    id: Annotated[str | None, about("Not supported in custom resource schemas.")] = None
    items: Annotated[JSONSchemaProps | None, about("Schema for the items of a list.")] = None
    max_items: Annotated[Int64 | None, about("Maximum number of items in a list.", zero_matters=True)] = None
    max_length: Annotated[Int64 | None, about("Maximum length of a string.", zero_matters=True)] = None
    max_properties: Annotated[Int64 | None, about("Maximum number of keys in a map.", zero_matters=True)] = None
    maximum: Annotated[float | None, about("Largest allowed number.")] = None
    min_items: Annotated[Int64 | None, about("Minimum number of items in a list.", zero_matters=True)] = None
    min_length: Annotated[Int64 | None, about("Minimum length of a string.", zero_matters=True)] = None
    min_properties: Annotated[Int64 | None, about("Minimum number of keys in a map.", zero_matters=True)] = None
    minimum: Annotated[float | None, about("Smallest allowed number.")] = None
    multiple_of: Annotated[float | None, about("A number must be a multiple of this value.")] = None
    not_: Annotated[JSONSchemaProps | None, about("Schema that must not match.")] = _renamed_field("not")
    nullable: Annotated[bool | None, about("Whether null is allowed.")] = None
    one_of: Annotated[tuple[JSONSchemaProps, ...], about("Schemas of which exactly one must match.")] = ()
    pattern: Annotated[str | None, about("Regular expression that must match somewhere in a string.")] = None
    pattern_properties: Annotated[Any, about("Not supported in custom resource schemas.")] = None
    properties: Annotated[dict[str, JSONSchemaProps], about("The fields of an object, each with its schema.")] = {}
    ref: Annotated[str | None, about("Not supported in custom resource schemas.")] = _renamed_field("$ref")
    required: Annotated[tuple[str, ...], about("Fields that must be present.")] = ()
    schema: Annotated[str | None, about("Not supported in custom resource schemas.")] = _renamed_field("$schema")
    title: Annotated[str | None, about("Human-readable title.")] = None
    type: Annotated[str | None, about("object, array, string, integer, number or boolean.")] = None
    unique_items: Annotated[bool | None, about("Must not be true. Use a list of type set instead.")] = None
    embedded_resource: Annotated[bool | None, about("The value is a complete object with kind and metadata.")] = (
        _renamed_field("x-kubernetes-embedded-resource")
    )
    int_or_string: Annotated[bool | None, about("The value is an integer or a string.")] = _renamed_field(
        "x-kubernetes-int-or-string"
    )
    list_map_keys: Annotated[tuple[str, ...], about("Fields that identify the items of a map list.")] = _renamed_field(
        "x-kubernetes-list-map-keys", ()
    )
    list_type: Annotated[str | None, about("How the list is merged: atomic, set or map.")] = _renamed_field(
        "x-kubernetes-list-type"
    )
    map_type: Annotated[str | None, about("granular, or atomic if the object is owned as a whole.")] = _renamed_field(
        "x-kubernetes-map-type"
    )
    preserve_unknown_fields: Annotated[
        bool | None, about("Keep fields that are not in the schema.", zero_matters=True)
    ] = _renamed_field("x-kubernetes-preserve-unknown-fields")
    validations: Annotated[
        tuple[ValidationRule, ...], about("Rules in the Common Expression Language.", merge_key="rule")
    ] = _renamed_field("x-kubernetes-validations", ())


GROUP = "apiextensions.k8s.io"
CLEANUP_FINALIZER = "customresourcecleanup.apiextensions.k8s.io"


class CustomResourceDefinitionNames(ApiStruct, frozen=True, kw_only=True):
    """CustomResourceDefinitionNames lists the names of a custom kind and of its objects."""

    categories: Annotated[tuple[str, ...], about("Categories that the kind belongs to, such as all.")] = ()
    kind: Annotated[str, about("Singular CamelCase name of the kind, such as CronTab.")] = always("")
    list_kind: Annotated[str | None, about("Kind of a list of these objects. Defaults to the kind plus List.")] = None
    plural: Annotated[str, about("Plural name used in URLs, such as crontabs.")] = always("")
    short_names: Annotated[tuple[str, ...], about("Short names for the command line.")] = ()
    singular: Annotated[str | None, about("Singular name. Defaults to the kind in lower case.")] = None


class CustomResourceColumnDefinition(ApiStruct, frozen=True, kw_only=True):
    """A CustomResourceColumnDefinition describes a column in the tables of a custom kind."""

    description: Annotated[str | None, about("Human-readable description of the column.")] = None
    format: Annotated[str | None, about("Format of a string or number, such as date-time.")] = None
    json_path: Annotated[str, about("JSONPath of the value, such as .spec.replicas.")] = always("")
    name: Annotated[str, about("Column header.")] = always("")
    priority: Annotated[Int32 | None, about("0 is always shown; higher values only in wide output.")] = None
    type: Annotated[str, about("integer, number, string, boolean or date.")] = always("")


class CustomResourceSubresourceScale(ApiStruct, frozen=True, kw_only=True):
    """CustomResourceSubresourceScale maps the scale subresource to fields of the object."""

    label_selector_path: Annotated[str | None, about("Path of the pod selector, in string form.")] = None
    spec_replicas_path: Annotated[str, about("Path of the desired replicas, such as .spec.replicas.")] = always("")
    status_replicas_path: Annotated[str, about("Path of the current replicas, such as .status.replicas.")] = always("")


class CustomResourceSubresources(ApiStruct, frozen=True, kw_only=True):
    """CustomResourceSubresources lists the subresources that objects of a custom kind have."""

    scale: Annotated[CustomResourceSubresourceScale | None, about("Enables /scale.")] = None
    status: Annotated[
        dict[str, Any] | None,
        about("Enables /status, which is then the only way to write the status.", zero_matters=True),
    ] = None


class SelectableField(ApiStruct, frozen=True, kw_only=True):
    """A SelectableField is a field that field selectors can use in lists and watches."""

    json_path: Annotated[str, about("Path of the field, such as .spec.color.")] = always("")


class CustomResourceValidation(ApiStruct, frozen=True, kw_only=True):
    """CustomResourceValidation holds the schema that objects are checked against."""

    open_api_v3_schema: Annotated[JSONSchemaProps | None, about("Schema of the whole object.")] = None


class CustomResourceDefinitionVersion(ApiStruct, frozen=True, kw_only=True):
    """CustomResourceDefinitionVersion describes one version of a custom kind."""

    additional_printer_columns: Annotated[
        tuple[CustomResourceColumnDefinition, ...], about("Columns that tables show in addition to the name.")
    ] = ()
    deprecated: Annotated[bool | None, about("Whether clients that use this version get a warning.")] = None
    deprecation_warning: Annotated[
        str | None, about("Text that replaces the default deprecation warning.", zero_matters=True)
    ] = None
    name: Annotated[str, about("Name of the version, such as v1beta1.")] = always("")
    schema: Annotated[CustomResourceValidation | None, about("Schema for objects of this version.")] = None
    selectable_fields: Annotated[tuple[SelectableField, ...], about("Fields that field selectors can use.")] = ()
    served: Annotated[bool, about("Whether the API serves this version.")] = always(False)
    storage: Annotated[bool, about("Whether objects are stored in this version. True for exactly one.")] = always(False)
    subresources: Annotated[CustomResourceSubresources | None, about("Subresources of this version.")] = None


class ConversionServiceReference(ServiceReference, frozen=True, kw_only=True):
    """A ServiceReference identifies the Service in front of a conversion webhook."""


class ConversionClientConfig(WebhookClientConfig, frozen=True, kw_only=True):
    """WebhookClientConfig describes how to reach a conversion webhook."""

    service: Annotated[ConversionServiceReference | None, about("Service in front of the webhook.")] = None


class WebhookConversion(ApiStruct, frozen=True, kw_only=True):
    """WebhookConversion describes the webhook that converts objects between versions."""

    client_config: Annotated[ConversionClientConfig | None, about("How to reach the webhook.")] = None
    conversion_review_versions: Annotated[
        tuple[str, ...], about("ConversionReview versions that the webhook supports.")
    ] = always(())


class CustomResourceConversion(ApiStruct, frozen=True, kw_only=True):
    """CustomResourceConversion describes how objects are converted between versions."""

    strategy: Annotated[str, about("None to change only the apiVersion, or Webhook to call a conversion webhook.")] = (
        always("")
    )
    webhook: Annotated[WebhookConversion | None, about("The webhook to call if the strategy is Webhook.")] = None


class CustomResourceDefinitionSpec(ApiStruct, frozen=True, kw_only=True):
    """CustomResourceDefinitionSpec describes a custom kind: its group, names, scope and versions."""

    conversion: Annotated[CustomResourceConversion | None, about("How objects are converted between versions.")] = None
    group: Annotated[str, about("API group of the kind, as a domain name.")] = always("")
    names: Annotated[CustomResourceDefinitionNames, about("Names of the kind.")] = empty(CustomResourceDefinitionNames)
    preserve_unknown_fields: Annotated[bool | None, about("Only false is allowed.")] = None
    scope: Annotated[str, about("Namespaced or Cluster.")] = always("")
    versions: Annotated[tuple[CustomResourceDefinitionVersion, ...], about("The versions of the kind.")] = always(())


class CustomResourceDefinitionCondition(ApiStruct, frozen=True, kw_only=True):
    """CustomResourceDefinitionCondition describes one aspect of the state of a CustomResourceDefinition."""

    last_transition_time: Annotated[Time | None, about("Time of the last status change.")] = None
    message: Annotated[str | None, about("Human-readable explanation.")] = None
    observed_generation: Annotated[Int64 | None, about("Generation of the spec that this status is based on.")] = None
    reason: Annotated[str | None, about("Machine-readable, one-word reason.")] = None
    status: Annotated[str, about("True, False or Unknown.")] = always("")
    type: Annotated[str, about("Type of the condition: NamesAccepted, Established or Terminating.")] = always("")


class CustomResourceDefinitionStatus(ApiStruct, frozen=True, kw_only=True):
    """CustomResourceDefinitionStatus describes the observed state of a CustomResourceDefinition."""

    accepted_names: Annotated[CustomResourceDefinitionNames, about("Names that the kind is served under.")] = empty(
        CustomResourceDefinitionNames
    )
    conditions: Annotated[
        tuple[CustomResourceDefinitionCondition, ...],
        about("Whether the names are accepted and the kind is served.", map_keys=("type",)),
    ] = always(())
    observed_generation: Annotated[Int64 | None, about("Generation of the spec that this status is based on.")] = None
    stored_versions: Annotated[tuple[str, ...], about("All versions that objects were ever stored in.")] = always(())


class CustomResourceDefinition(Object, frozen=True, kw_only=True):
    """A CustomResourceDefinition adds a custom kind to the API, with its names, versions and schemas."""

    api_version: str = always(f"{GROUP}/v1")
    kind: str = always("CustomResourceDefinition")
    spec: Annotated[CustomResourceDefinitionSpec, about("Desired state.")] = empty(CustomResourceDefinitionSpec)
    status: Annotated[CustomResourceDefinitionStatus, about("Observed state. Set by the system, not by users.")] = (
        empty(CustomResourceDefinitionStatus)
    )


def storage_version(definition: CustomResourceDefinition) -> str:
    """Return the storage version, or "" if the definition has none."""
    return next((version.name for version in definition.spec.versions if version.storage), "")


def schemas_of(definition: CustomResourceDefinition) -> Iterator[tuple[str, JSONSchemaProps, bool]]:
    """Yield every schema and subschema of every version, with its path and whether it is the root schema."""
    for index, version in enumerate(definition.spec.versions):
        if version.schema is not None and (root := version.schema.open_api_v3_schema) is not None:
            for path, schema in _walk_schema(root, f"spec.versions[{index}].schema.openAPIV3Schema"):
                yield path, schema, schema is root


def _walk_schema(schema: JSONSchemaProps, path: str) -> Iterator[tuple[str, JSONSchemaProps]]:
    yield path, schema
    for name, each in schema.properties.items():
        yield from _walk_schema(each, f"{path}.properties[{name}]")
    if isinstance(schema.additional_properties, JSONSchemaProps):
        yield from _walk_schema(schema.additional_properties, f"{path}.additionalProperties")
    if schema.items is not None:
        yield from _walk_schema(schema.items, f"{path}.items")
