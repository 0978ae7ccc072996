"""FlowSchema, which assigns requests to priority levels, and PriorityLevelConfiguration, which sizes a level.

Source: the Kubernetes API reference, flowcontrol.apiserver.k8s.io/v1.
"""

from __future__ import annotations

from typing import Annotated

from orchestr8.api.fields import ApiStruct, Int32, Time, about, always, empty
from orchestr8.api.meta import Object, ObjectMeta

EXEMPT = "exempt"


class UserSubject(ApiStruct, frozen=True, kw_only=True):
    """A UserSubject names a user."""

    name: Annotated[str, about("Name of the user, or * for all.")] = always("")


class GroupSubject(ApiStruct, frozen=True, kw_only=True):
    """A GroupSubject names a group of users."""

    name: Annotated[str, about("Name of the group, or * for all.")] = always("")


class ServiceAccountSubject(ApiStruct, frozen=True, kw_only=True):
    """A ServiceAccountSubject names service accounts."""

    name: Annotated[str, about("Name of the service account, or * for all in the namespace.")] = always("")
    namespace: Annotated[str, about("Namespace of the service account.")] = always("")


class FlowSubject(ApiStruct, frozen=True, kw_only=True):
    """A FlowSubject identifies the users whose requests a rule matches."""

    group: Annotated[GroupSubject | None, about("The group, if the kind is Group.")] = None
    kind: Annotated[str, about("User, Group or ServiceAccount.")] = always("")
    service_account: Annotated[
        ServiceAccountSubject | None, about("The service account, if the kind is ServiceAccount.")
    ] = None
    user: Annotated[UserSubject | None, about("The user, if the kind is User.")] = None


class ResourcePolicyRule(ApiStruct, frozen=True, kw_only=True):
    """A ResourcePolicyRule matches resource requests."""

    api_groups: Annotated[tuple[str, ...], about("API groups, or * for all.", list_type="set")] = always(())
    cluster_scope: Annotated[bool | None, about("Whether requests without a namespace match.")] = None
    namespaces: Annotated[tuple[str, ...], about("Namespaces, or * for all.", list_type="set")] = ()
    resources: Annotated[
        tuple[str, ...], about("Resources such as pods or pods/log, or * for all.", list_type="set")
    ] = always(())
    verbs: Annotated[tuple[str, ...], about("Verbs, or * for all.", list_type="set")] = always(())


class NonResourcePolicyRule(ApiStruct, frozen=True, kw_only=True):
    """A NonResourcePolicyRule matches requests for non-resource paths."""

    non_resource_urls: Annotated[
        tuple[str, ...], about("Paths such as /healthz or /healthz/*, or * for all.", list_type="set")
    ] = always(())
    verbs: Annotated[tuple[str, ...], about("Verbs, or * for all.", list_type="set")] = always(())


class PolicyRulesWithSubjects(ApiStruct, frozen=True, kw_only=True):
    """PolicyRulesWithSubjects matches a request if it comes from one of the subjects and matches one of the rules."""

    non_resource_rules: Annotated[tuple[NonResourcePolicyRule, ...], about("Rules for non-resource paths.")] = ()
    resource_rules: Annotated[tuple[ResourcePolicyRule, ...], about("Rules for resources.")] = ()
    subjects: Annotated[tuple[FlowSubject, ...], about("Users, groups and service accounts to match.")] = always(())


class FlowDistinguisherMethod(ApiStruct, frozen=True, kw_only=True):
    """A FlowDistinguisherMethod divides requests into flows, which share a priority level fairly."""

    type: Annotated[str, about("ByUser or ByNamespace.")] = always("")


class PriorityLevelConfigurationReference(ApiStruct, frozen=True, kw_only=True):
    """A PriorityLevelConfigurationReference names a priority level."""

    name: Annotated[str, about("Name of the PriorityLevelConfiguration.")] = always("")


class FlowSchemaSpec(ApiStruct, frozen=True, kw_only=True):
    """FlowSchemaSpec describes which requests are assigned to which priority level."""

    distinguisher_method: Annotated[
        FlowDistinguisherMethod | None, about("How requests are divided into flows. If unset, they all form one flow.")
    ] = None
    matching_precedence: Annotated[
        Int32 | None, about("From 1 to 10000; the matching schema with the lowest value wins. Defaults to 1000.")
    ] = None
    priority_level_configuration: Annotated[
        PriorityLevelConfigurationReference, about("Priority level for matching requests.")
    ] = empty(PriorityLevelConfigurationReference)
    rules: Annotated[
        tuple[PolicyRulesWithSubjects, ...], about("A request matches if any of these rules matches.")
    ] = ()


class FlowSchemaCondition(ApiStruct, frozen=True, kw_only=True):
    """A FlowSchemaCondition describes one aspect of the state of a FlowSchema."""

    last_transition_time: Annotated[Time | None, about("Time of the last status change.")] = None
    message: Annotated[str | None, about("Human-readable explanation.")] = None
    reason: Annotated[str | None, about("Machine-readable, one-word reason.")] = None
    status: Annotated[str | None, about("True, False or Unknown.")] = None
    type: Annotated[str, about("Type of the condition, such as Dangling.")] = always("")


class FlowSchemaStatus(ApiStruct, frozen=True, kw_only=True):
    """FlowSchemaStatus holds the conditions of a FlowSchema."""

    conditions: Annotated[
        tuple[FlowSchemaCondition, ...], about("Current conditions, one per type.", merge_key="type")
    ] = ()


class FlowSchema(Object, frozen=True, kw_only=True):
    """A FlowSchema assigns a priority level to the requests that it matches."""

    api_version: str = always("flowcontrol.apiserver.k8s.io/v1")
    kind: str = always("FlowSchema")
    metadata: Annotated[ObjectMeta, about("Name, labels, owners and other object metadata.")] = empty(ObjectMeta)
    spec: Annotated[FlowSchemaSpec, about("Desired state.")] = empty(FlowSchemaSpec)
    status: Annotated[FlowSchemaStatus, about("Observed state. Set by the system, not by users.")] = empty(
        FlowSchemaStatus
    )


class QueuingConfiguration(ApiStruct, frozen=True, kw_only=True):
    """A QueuingConfiguration sizes the queues of a priority level."""

    hand_size: Annotated[Int32 | None, about("Number of queues that one flow may use. Defaults to 8.")] = None
    queue_length_limit: Annotated[Int32 | None, about("Maximum number of requests per queue. Defaults to 50.")] = None
    queues: Annotated[Int32 | None, about("Number of queues. Defaults to 64.")] = None


class LimitResponse(ApiStruct, frozen=True, kw_only=True):
    """A LimitResponse describes how to handle requests that cannot be served immediately."""

    queuing: Annotated[QueuingConfiguration | None, about("Queue settings, if the type is Queue.")] = None
    type: Annotated[str, about("Queue or Reject.")] = always("")


class LimitedPriorityLevelConfiguration(ApiStruct, frozen=True, kw_only=True):
    """A LimitedPriorityLevelConfiguration sets a priority level's share of the server's capacity."""

    borrowing_limit_percent: Annotated[
        Int32 | None, about("Capacity that the level may borrow, as a percentage of its own share.", zero_matters=True)
    ] = None
    lendable_percent: Annotated[
        Int32 | None, about("Percentage of the level's share that other levels may borrow.", zero_matters=True)
    ] = None
    limit_response: Annotated[LimitResponse, about("How to handle requests that cannot be served immediately.")] = (
        empty(LimitResponse)
    )
    nominal_concurrency_shares: Annotated[
        Int32 | None, about("Weight of the level relative to the other levels. Defaults to 30.", zero_matters=True)
    ] = None


class ExemptPriorityLevelConfiguration(ApiStruct, frozen=True, kw_only=True):
    """An ExemptPriorityLevelConfiguration describes a level whose requests never wait."""

    lendable_percent: Annotated[
        Int32 | None, about("Percentage of the level's share that other levels may borrow.", zero_matters=True)
    ] = None
    nominal_concurrency_shares: Annotated[
        Int32 | None, about("Share of the server's capacity that is reserved for the level.", zero_matters=True)
    ] = None


class PriorityLevelConfigurationSpec(ApiStruct, frozen=True, kw_only=True):
    """PriorityLevelConfigurationSpec describes how the requests of a priority level are served."""

    exempt: Annotated[ExemptPriorityLevelConfiguration | None, about("Settings, if the type is Exempt.")] = None
    limited: Annotated[LimitedPriorityLevelConfiguration | None, about("Settings, if the type is Limited.")] = None
    type: Annotated[str, about("Limited, or Exempt for requests that never wait.")] = always("")


class PriorityLevelConfigurationCondition(ApiStruct, frozen=True, kw_only=True):
    """A PriorityLevelConfigurationCondition describes one aspect of the state of a priority level."""

    last_transition_time: Annotated[Time | None, about("Time of the last status change.")] = None
    message: Annotated[str | None, about("Human-readable explanation.")] = None
    reason: Annotated[str | None, about("Machine-readable, one-word reason.")] = None
    status: Annotated[str | None, about("True, False or Unknown.")] = None
    type: Annotated[str, about("Type of the condition.")] = always("")


class PriorityLevelConfigurationStatus(ApiStruct, frozen=True, kw_only=True):
    """PriorityLevelConfigurationStatus holds the conditions of a priority level."""

    conditions: Annotated[
        tuple[PriorityLevelConfigurationCondition, ...], about("Current conditions, one per type.", merge_key="type")
    ] = ()


class PriorityLevelConfiguration(Object, frozen=True, kw_only=True):
    """A PriorityLevelConfiguration describes one priority level of requests."""

    api_version: str = always("flowcontrol.apiserver.k8s.io/v1")
    kind: str = always("PriorityLevelConfiguration")
    metadata: Annotated[ObjectMeta, about("Name, labels, owners and other object metadata.")] = empty(ObjectMeta)
    spec: Annotated[PriorityLevelConfigurationSpec, about("Desired state.")] = empty(PriorityLevelConfigurationSpec)
    status: Annotated[PriorityLevelConfigurationStatus, about("Observed state. Set by the system, not by users.")] = (
        empty(PriorityLevelConfigurationStatus)
    )
