"""Decide whether a pod may be created, and apply defaults from its account, classes and namespace. Pure.

Every pod goes through this module, whether a user (apiserver/admission/) or a controller (controllers/transactions.py)
creates it. The ServiceAccount adds image pull secrets, the RuntimeClass an overhead and node selector, and the
PriorityClass a priority and preemption policy. The cluster adds default tolerations for unhealthy nodes.

Source: Kubernetes, "Configure Service Accounts for Pods", "Runtime Class", "Pod Overhead", "Pod Priority and
Preemption", "Taints and Tolerations".
"""

from __future__ import annotations

import msgspec

from orchestr8.api.cluster.priority import PREEMPTION_POLICIES, SYSTEM_CLASSES, PriorityClass
from orchestr8.api.cluster.runtime_class import HANDLERS, RuntimeClass
from orchestr8.api.cluster.security_settings import HARDENED
from orchestr8.api.core.namespace import Namespace
from orchestr8.api.core.service_account import ServiceAccount
from orchestr8.api.encoding import codec
from orchestr8.api.fields import change
from orchestr8.api.machinery.defaults import apply_defaults
from orchestr8.api.meta import ObjectMeta
from orchestr8.api.pods import host_paths, pod_security
from orchestr8.api.pods.app_armor import spec_with_annotated_profiles
from orchestr8.api.pods.default_tolerations import with_default_tolerations
from orchestr8.api.pods.pod import Pod, PodSpec, PodTemplateSpec
from orchestr8.api.validation.metadata import template_problem
from orchestr8.limits import EVICTION_SECONDS
from orchestr8.master.access import service_accounts
from orchestr8.master.policy import host_directories, nfs_exports
from orchestr8.master.policy.namespace_limits import limit_ranges
from orchestr8.master.policy.namespace_limits.quota_enforcement import has_limits, is_short_of_store, limit_violation
from orchestr8.master.state import cluster_settings
from orchestr8.master.state.drill_record import is_drill
from orchestr8.store import shares
from orchestr8.store.index import Usage
from orchestr8.store.view import View

_DEFAULT_ACCOUNT = "default"
_ADDED_TO_TEMPLATE_BYTES = 2_048  # a pod also has an owner, a token volume and tolerations


def apply_admission(pod: Pod, view: View, eviction_seconds: int = EVICTION_SECONDS) -> Pod:
    """Return the pod with the defaults from its account, namespace and classes. Check ``rejection_reason`` first."""
    if is_drill(view):
        from orchestr8.master.policy.drill_pods import confined_pod

        pod = confined_pod(pod)
    pod = limit_ranges.with_defaults(with_service_account(pod, view), view)
    pod = change(pod, spec=with_default_tolerations(pod.spec, eviction_seconds))
    return service_accounts.with_token(with_priority(with_runtime_class(pod, view), view), view)


def rejection_reason(template: PodTemplateSpec, namespace: str, view: View) -> str:
    """Return why pods from ``template`` cannot be created in the namespace, or "".

    Checks finalizers, the account, the classes, host paths, and the namespace's pod security level and limits.
    """
    spec = spec_with_annotated_profiles(template)
    return (
        template_problem(ObjectMeta(finalizers=template.metadata.finalizers))
        or missing_account(spec, namespace, view)
        or class_problem(spec, view)
        or security_problem(spec, namespace, view, "enforce")
        or _share_problem(template, namespace, view)
        or _limits_problem(spec, namespace, view)
    )


def rejects_unsupported(view: View) -> bool:
    """Return whether admission rejects features that no node supports, which it does in a hardened cluster."""
    return cluster_settings.cluster_settings(view).spec.security.defaults == HARDENED


def missing_account(spec: PodSpec, namespace: str, view: View) -> str:
    """Return an error message if the pod's ServiceAccount does not exist, otherwise ""."""
    name = _account(spec)
    if name == _DEFAULT_ACCOUNT or view.get(ServiceAccount, namespace, name) is not None:
        return ""
    return f'error looking up service account {namespace}/{name}: serviceaccount "{name}" not found'


def with_service_account(pod: Pod, view: View) -> Pod:
    """Return the pod with its ServiceAccount set, and with that account's pull secrets if it has none itself."""
    name = _account(pod.spec)
    account = view.get(ServiceAccount, pod.metadata.namespace, name)
    pull_secrets = pod.spec.image_pull_secrets or (account.image_pull_secrets if account is not None else ())
    spec = msgspec.structs.replace(
        pod.spec, service_account_name=name, service_account=name, image_pull_secrets=pull_secrets
    )
    return msgspec.structs.replace(pod, spec=spec)


def class_problem(spec: PodSpec, view: View) -> str:
    """Return what is wrong with the priority class or runtime class in ``spec``, or ""."""
    return priority_problem(spec, view) or runtime_class_problem(spec, view)


def security_problem(spec: PodSpec, namespace: str, view: View, mode: str) -> str:
    """Describe violations of the namespace's pod security level for ``mode``, or forbidden host paths; else ""."""
    if mode == "enforce" and is_drill(view):
        from orchestr8.master.policy.drill_pods import drill_obstacle

        if obstacle := drill_obstacle(spec, namespace, view):
            return f"a drill does not run this pod: {obstacle}"
    stored_namespace = view.get(Namespace, "", namespace)
    level = pod_security.level_of(stored_namespace.metadata.labels if stored_namespace is not None else {}, mode)
    return (
        pod_security.describe_violations(spec, level)
        or (nfs_exports.describe_violations(spec, view) if level != "privileged" else "")
        or host_paths.describe_violations(spec, cluster_settings.cluster_settings(view).spec.nodes.host_path_prefixes)
        or host_directories.describe_violations(spec, namespace, view)
    )


def _share_problem(template: PodTemplateSpec, namespace: str, view: View) -> str:
    if not is_short_of_store(view, namespace):
        return ""
    return shares.growth_problem(view, namespace, Usage(1, codec.size(template) + _ADDED_TO_TEMPLATE_BYTES))


def _limits_problem(spec: PodSpec, namespace: str, view: View) -> str:
    if not has_limits(view, namespace):
        return ""
    pod = apply_defaults(Pod(metadata=ObjectMeta(namespace=namespace), spec=spec))
    return limit_violation(view, apply_admission(pod, view))


def _account(spec: PodSpec) -> str:
    return spec.service_account_name or spec.service_account or _DEFAULT_ACCOUNT


def with_runtime_class(pod: Pod, view: View) -> Pod:
    """Apply the RuntimeClass's overhead, node selector and tolerations. Check ``runtime_class_problem`` first."""
    runtime_class = _runtime_class(pod.spec, view)
    if runtime_class is None:
        return pod
    spec = pod.spec
    if runtime_class.overhead is not None and not spec.overhead:
        spec = msgspec.structs.replace(spec, overhead=runtime_class.overhead.pod_fixed)
    if runtime_class.scheduling is not None:
        new = tuple(each for each in runtime_class.scheduling.tolerations if each not in spec.tolerations)
        spec = msgspec.structs.replace(
            spec,
            node_selector={**runtime_class.scheduling.node_selector, **spec.node_selector},
            tolerations=(*spec.tolerations, *new),
        )
    return msgspec.structs.replace(pod, spec=spec) if spec != pod.spec else pod


def runtime_class_problem(spec: PodSpec, view: View) -> str:
    """Return why the runtime class or overhead in ``spec`` is not acceptable, or ""."""
    name, runtime_class = spec.runtime_class_name, _runtime_class(spec, view)
    if runtime_class is None:
        if name:
            return f'pod rejected: RuntimeClass "{name}" not found'
        message = "pod rejected: Pod Overhead set without corresponding RuntimeClass defined Overhead"
        return message if spec.overhead else ""
    if runtime_class.handler not in HANDLERS and rejects_unsupported(view):
        return (
            f'pod rejected: no node has the runtime "{runtime_class.handler}" of RuntimeClass "{name}": containers '
            "use"
            f" the host's runtime ({' or '.join(HANDLERS)})"
        )
    if spec.overhead and spec.overhead != (
        runtime_class.overhead.pod_fixed if runtime_class.overhead is not None else {}
    ):
        return "pod rejected: Pod's Overhead doesn't match RuntimeClass's defined Overhead"
    for key, value in (runtime_class.scheduling.node_selector if runtime_class.scheduling is not None else {}).items():
        if spec.node_selector.get(key, value) != value:
            return (
                f"pod rejected: conflict: runtimeClass.scheduling.nodeSelector[{key}] = {value};"
                f" pod.spec.nodeSelector[{key}] = {spec.node_selector[key]}"
            )
    return ""


def _runtime_class(spec: PodSpec, view: View) -> RuntimeClass | None:
    return view.get(RuntimeClass, "", spec.runtime_class_name) if spec.runtime_class_name else None


def with_priority(pod: Pod, view: View) -> Pod:
    """Return the pod with its priority and preemption policy set.

    A pod whose class does not exist gets the defaults, so check ``priority_problem`` first.
    """
    priority_class = priority_class_of(pod.spec, view)
    spec = pod.spec
    if spec.priority is None:
        spec = msgspec.structs.replace(spec, priority=priority_class.value if priority_class is not None else 0)
    if spec.preemption_policy is None:
        policy = priority_class.preemption_policy if priority_class is not None else None
        spec = msgspec.structs.replace(spec, preemption_policy=policy or PREEMPTION_POLICIES[0])
    if spec.priority_class_name is None and priority_class is not None:
        spec = msgspec.structs.replace(spec, priority_class_name=priority_class.metadata.name)
    return msgspec.structs.replace(pod, spec=spec) if spec != pod.spec else pod


def priority_problem(spec: PodSpec, view: View) -> str:
    """Return why the priority settings in ``spec`` are not acceptable, or ""."""
    priority_class = priority_class_of(spec, view)
    if priority_class is None and spec.priority_class_name:
        return f"no PriorityClass with name {spec.priority_class_name} was found"
    value = priority_class.value if priority_class is not None else 0
    if spec.priority is not None and spec.priority != value:
        return (
            f"the integer value of priority ({spec.priority}) must not be provided in pod spec; priority admission "
            f"computed {value} from the given PriorityClass name"
        )
    policy = (priority_class.preemption_policy if priority_class is not None else None) or PREEMPTION_POLICIES[0]
    if spec.preemption_policy not in (None, policy):
        return (
            f"the string value of PreemptionPolicy ({spec.preemption_policy}) must not be provided in pod spec;"
            f" priority admission computed {policy} from the given PriorityClass name"
        )
    return ""


def priority_class_of(spec: PodSpec, view: View) -> PriorityClass | None:
    """Return the PriorityClass that the pod names, or the global default if it names none."""
    name = spec.priority_class_name
    if name:
        system = next((each for each in SYSTEM_CLASSES if each.metadata.name == name), None)
        return system or view.get(PriorityClass, "", name)
    defaults = [each for each in view.list(PriorityClass) if each.global_default]
    return min(defaults, key=lambda each: each.value, default=None)
