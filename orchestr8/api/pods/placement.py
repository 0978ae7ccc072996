"""The models for pod placement: node selectors, affinity, tolerations and topology spread.

Import these through ``api.pods.pod``. Source: the Kubernetes API reference, "Pod", section Scheduling.
"""

from __future__ import annotations

from typing import Annotated, ClassVar

from orchestr8.api.fields import ApiStruct, Int32, Int64, about, always, empty
from orchestr8.api.meta import LabelSelector
from orchestr8.api.well_known import MEMORY_PRESSURE_TAINT


class NodeSelectorRequirement(ApiStruct, frozen=True, kw_only=True):
    """A NodeSelectorRequirement is one condition on a node."""

    key: Annotated[str, about("Node label, or a field name in matchFields.")] = always("")
    operator: Annotated[str, about("In, NotIn, Exists, DoesNotExist, Gt or Lt.")] = always("")
    values: Annotated[tuple[str, ...], about("Values to compare with.")] = ()


class NodeSelectorTerm(ApiStruct, frozen=True, kw_only=True):
    """A NodeSelectorTerm matches nodes that meet all its conditions."""

    ATOMIC: ClassVar[bool] = True

    match_expressions: Annotated[
        tuple[NodeSelectorRequirement, ...], about("Label requirements, all of which must be met.")
    ] = ()
    match_fields: Annotated[
        tuple[NodeSelectorRequirement, ...], about("Requirements on node fields. Only metadata.name is supported.")
    ] = ()


class NodeSelector(ApiStruct, frozen=True, kw_only=True):
    """A NodeSelector matches nodes that match at least one of its terms."""

    ATOMIC: ClassVar[bool] = True

    node_selector_terms: Annotated[tuple[NodeSelectorTerm, ...], about("Terms of which at least one must match.")] = (
        always(())
    )


class PreferredSchedulingTerm(ApiStruct, frozen=True, kw_only=True):
    """A PreferredSchedulingTerm is a weighted preference for certain nodes."""

    preference: Annotated[NodeSelectorTerm, about("The nodes that are preferred.")] = empty(NodeSelectorTerm)
    weight: Annotated[Int32, about("Weight of the preference, 1 to 100.")] = always(0)


class NodeAffinity(ApiStruct, frozen=True, kw_only=True):
    """NodeAffinity describes the nodes that a pod requires or prefers."""

    preferred_during_scheduling_ignored_during_execution: Annotated[
        tuple[PreferredSchedulingTerm, ...], about("Preferences for choosing a node.")
    ] = ()
    required_during_scheduling_ignored_during_execution: Annotated[
        NodeSelector | None, about("Requirements that a node must meet.")
    ] = None


class PodAffinityTerm(ApiStruct, frozen=True, kw_only=True):
    """A PodAffinityTerm selects other pods, and the topology domain within which pods count as co-located."""

    label_selector: Annotated[LabelSelector | None, about("Selects the other pods.")] = None
    match_label_keys: Annotated[
        tuple[str, ...], about("Labels whose values the other pods must share with this pod.")
    ] = ()
    mismatch_label_keys: Annotated[tuple[str, ...], about("Labels whose values must differ from this pod's.")] = ()
    namespace_selector: Annotated[LabelSelector | None, about("Selects the namespaces of the other pods.")] = None
    namespaces: Annotated[tuple[str, ...], about("Namespaces of the other pods. Defaults to this pod's.")] = ()
    topology_key: Annotated[str, about("Node label whose value identifies the topology domain.")] = always("")


class WeightedPodAffinityTerm(ApiStruct, frozen=True, kw_only=True):
    """A WeightedPodAffinityTerm is a weighted preference to run near, or away from, certain pods."""

    pod_affinity_term: Annotated[PodAffinityTerm, about("The pods that the preference refers to.")] = empty(
        PodAffinityTerm
    )
    weight: Annotated[Int32, about("Weight of the preference, 1 to 100.")] = always(0)


class PodAffinity(ApiStruct, frozen=True, kw_only=True):
    """PodAffinity describes the pods that a pod should run near."""

    preferred_during_scheduling_ignored_during_execution: Annotated[
        tuple[WeightedPodAffinityTerm, ...], about("Preferences for choosing a node.")
    ] = ()
    required_during_scheduling_ignored_during_execution: Annotated[
        tuple[PodAffinityTerm, ...], about("Requirements that a node must meet.")
    ] = ()


class PodAntiAffinity(ApiStruct, frozen=True, kw_only=True):
    """PodAntiAffinity describes the pods that a pod should not run near."""

    preferred_during_scheduling_ignored_during_execution: Annotated[
        tuple[WeightedPodAffinityTerm, ...], about("Preferences for choosing a node.")
    ] = ()
    required_during_scheduling_ignored_during_execution: Annotated[
        tuple[PodAffinityTerm, ...], about("Requirements that a node must meet.")
    ] = ()


class Affinity(ApiStruct, frozen=True, kw_only=True):
    """Affinity groups the scheduling rules that attract a pod to nodes and pods, or separate it from other pods."""

    node_affinity: Annotated[NodeAffinity | None, about("Nodes that the pod requires or prefers.")] = None
    pod_affinity: Annotated[PodAffinity | None, about("Pods to run near.")] = None
    pod_anti_affinity: Annotated[PodAntiAffinity | None, about("Pods not to run near.")] = None


class Toleration(ApiStruct, frozen=True, kw_only=True):
    """A Toleration lets a pod run on nodes with matching taints."""

    effect: Annotated[str | None, about("Taint effect to tolerate. Unset matches all effects.")] = None
    key: Annotated[str | None, about("Key of the taint. Unset matches all keys.")] = None
    operator: Annotated[str | None, about("Equal or Exists.")] = None
    toleration_seconds: Annotated[
        Int64 | None, about("Seconds for which a NoExecute taint is tolerated. Unset means forever.", zero_matters=True)
    ] = None
    value: Annotated[str | None, about("Value of the taint, if the operator is Equal.")] = None


TOLERATES_MEMORY_PRESSURE = Toleration(key=MEMORY_PRESSURE_TAINT, operator="Exists", effect="NoSchedule")


class TopologySpreadConstraint(ApiStruct, frozen=True, kw_only=True):
    """A TopologySpreadConstraint describes how evenly pods are spread over zones, nodes or other domains."""

    label_selector: Annotated[LabelSelector | None, about("Selects the pods to count.")] = None
    match_label_keys: Annotated[
        tuple[str, ...], about("Count only pods that share this pod's values for these labels.")
    ] = ()
    max_skew: Annotated[Int32, about("Maximum difference in pod count between domains.")] = always(0)
    min_domains: Annotated[Int32 | None, about("Minimum number of eligible domains.", zero_matters=True)] = None
    node_affinity_policy: Annotated[
        str | None, about("Whether to count only nodes that match the pod's node affinity: Honor or Ignore.")
    ] = None
    node_taints_policy: Annotated[
        str | None, about("Whether to count only nodes whose taints the pod tolerates: Honor or Ignore.")
    ] = None
    topology_key: Annotated[str, about("Node label whose value identifies the topology domain.")] = always("")
    when_unsatisfiable: Annotated[str, about("DoNotSchedule or ScheduleAnyway.")] = always("")
