"""Turn the objects of a namespace into those of a copy that cannot affect the original. Pure.

Only the kinds in ``COPIED_KINDS`` are copied, because we cannot know what a controller does with any other. An operator
would, for example, write the copy's backups to production's bucket.
"""

from __future__ import annotations

import copy
import re
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from shlex import quote

import msgspec

from orchestr8.api.images.builds import BUILD_LABEL
from orchestr8.api.machinery import selectors
from orchestr8.api.meta import LabelSelector
from orchestr8.api.pods import pod_security
from orchestr8.api.pods.pod import PodSpec
from orchestr8.api.storage import backup_policy
from orchestr8.api.storage.host_directory import HOST_CLASS
from orchestr8.api.storage.volume import LOCAL_CLASS, OLD_CLASS
from orchestr8.api.well_known import (
    AUTO_GROW,
    AUTO_GROW_LIMIT,
    BEFORE_MIGRATION,
    BUILD_POLICY,
    CLONE_OF,
    ISOLATE_FROM_NODE,
    ISOLATION_POLICY,
    SOURCE_MARK,
)
from orchestr8.applications.clone_mounts import mounted_host_paths, remove_harmless_mounts
from orchestr8.applications.clone_urls import find_copy_urls, set_copy_variables
from orchestr8.applications.clone_variables import pod_template, use_copy_hosts
from orchestr8.applications.databases.objects import DATABASE_LABEL
from orchestr8.applications.followers import FOLLOWER_KINDS, FOLLOWS, updated_follower
from orchestr8.applications.hosts import redirected_hosts
from orchestr8.applications.objects import REDIRECT_HOSTS, Document, annotations_of, set_annotation
from orchestr8.applications.update import CLAIM
from orchestr8.errors import BadRequest
from orchestr8.manifests import export

SKIP = "orchestr8.io/skip-clone"  # "true" leaves an object out of copies, and makes the copy of a claim empty
WORKLOAD_KINDS = ("Deployment", "StatefulSet", "DaemonSet", "ReplicaSet", "CronJob", "Pod")
COPIED_KINDS = {
    **dict.fromkeys(("ServiceAccount", "Secret", "ConfigMap", CLAIM, "Service", "LimitRange", "ResourceQuota"), "v1"),
    **dict.fromkeys(("Role", "RoleBinding"), "rbac.authorization.k8s.io/v1"),
    **dict.fromkeys(("NetworkPolicy", "Ingress"), "networking.k8s.io/v1"),
    **dict.fromkeys(("Deployment", "StatefulSet", "DaemonSet", "ReplicaSet"), "apps/v1"),
    "CronJob": "batch/v1",
    "Pod": "v1",
    "HorizontalPodAutoscaler": "autoscaling/v2",
    "PodDisruptionBudget": "policy/v1",
}
_ENFORCE, _NAME_LABEL = f"{pod_security.PREFIX}enforce", "kubernetes.io/metadata.name"
# These would let a git source manage the object, or would claim production's host names and addresses.
DROPPED_ANNOTATIONS = (
    *(SOURCE_MARK, BEFORE_MIGRATION, "ingress.orchestr8.io/share-hosts", "orchestr8.io/load-balancer-"),
    *("external-dns.alpha.kubernetes.io/", "nginx.ingress.kubernetes.io/server-alias"),
)
_CLAIM_ANNOTATIONS = (AUTO_GROW, AUTO_GROW_LIMIT, SKIP)
_EXTERNAL_SERVICE_FIELDS = (
    *("externalIPs", "externalTrafficPolicy", "healthCheckNodePort", "allocateLoadBalancerNodePorts"),
    *("loadBalancerIP", "loadBalancerClass", "loadBalancerSourceRanges"),
)
_PRIVATE_VOLUMES = {
    *("name", "configMap", "downwardAPI", "emptyDir", "ephemeral", "image", "persistentVolumeClaim", "projected"),
    "secret",
}
_CHANNEL_TYPE = "orchestr8.io/notification-channel"
ISSUED_MARKS = {"orchestr8.io/acme", "orchestr8.io/ingress-ca"}  # on certificates for production's host names
_LABEL_CHARS, _NAMES_SHOWN = 63, 5


class CloneOptions(msgspec.Struct, frozen=True, kw_only=True):
    """``host`` replaces ``main_host``, by default the shortest one. ``own_classes`` store volumes on a node's disk.

    Pods are copied without their mounts of the ``removed_host_paths``.
    """

    source: str
    copy: str
    host: str = ""
    main_host: str = ""
    own_classes: frozenset[str] = frozenset()
    is_default_class_own: bool = False
    removed_host_paths: tuple[str, ...] = ()


class ClonePlan(msgspec.Struct, frozen=True):
    """``objects`` are in the order of their creation. ``hosts`` maps production's host names to the copy's.

    ``variables`` are those in which these names were replaced. ``urls`` are for clone_urls.py.
    """

    objects: list[Document]
    hosts: dict[str, str]
    notes: list[str]
    variables: list[str]
    urls: dict[str, str]


class UnsafeCopy(BadRequest):
    """``problem`` is the message without its advice."""

    def __init__(self, name: str, namespace: str, reason: str) -> None:
        self.problem = f"{name} cannot be copied safely: {reason}"
        super().__init__(
            f"{self.problem}. To leave it out: orchestr8 annotate {quote(name)} -n {namespace} {SKIP}=true"
        )


class _LeftOut(Exception):
    """The object is not copied. The argument is the reason, if the user should see one."""


def plan_clone(documents: Sequence[Document], options: CloneOptions, namespace: Sequence[Document] = ()) -> ClonePlan:
    """Raises BadRequest if a copy could reach production's data or would take its host name.

    If the documents are only a part of their ``namespace``, the host names of the rest are replaced too. A variable
    would otherwise send the copy's visitors to production's neighbour.
    """
    authored = [each for each in documents if _is_authored(each)]
    hosts, objects = map_hosts([*filter(_is_authored, namespace)] or authored, options), []
    notes = [note for each in documents if not _is_authored(each) and (note := _describe_excluded(each))]
    for each in authored:
        name = f"{each['kind'].lower()}/{each['metadata']['name']}"
        try:
            objects.append(_copy_of(each, options, hosts))
            if paths := mounted_host_paths((pod_template(each) or {}).get("spec", {})):
                notes.append(f"{name} runs without the node's {', '.join(paths)} in the copy")
        except _LeftOut as reason:
            notes += [f"{name} is not copied: {reason}"] if reason.args else []
        except BadRequest as error:
            raise UnsafeCopy(name, options.source, error.message) from error
    notes += [_describe_stopped(each, options) for each in objects if each.get("spec", {}).get("replicas") == 0]
    # Limits must precede the pods whose defaults they set.
    objects.sort(key=lambda each: -1 if each["kind"] == "LimitRange" else export.apply_order(each))
    set_copy_variables(objects, urls := find_copy_urls(objects, options.copy, options.host))
    variables = use_copy_hosts(objects, hosts)
    return ClonePlan(with_updated_followers(objects), hosts, notes, variables, urls)


def with_updated_followers(objects: list[Document]) -> list[Document]:
    """Their controller would otherwise restart them in the copy, because their Deployment has new variables."""

    def followed_by(document: Document) -> str:
        return str(document["metadata"].get("labels", {}).get(FOLLOWS, ""))

    mains = {
        each["metadata"]["name"]: each for each in objects if each["kind"] == "Deployment" and not followed_by(each)
    }
    return [
        updated_follower(each, main)
        if each["kind"] in FOLLOWER_KINDS and (main := mains.get(followed_by(each)))
        else each
        for each in objects
    ]


def _describe_stopped(workload: Document, options: CloneOptions) -> str:
    name = f"{quote(workload['kind'].lower())}/{quote(workload['metadata']['name'])}"
    return (
        f"{name} is scaled to zero, so it does not run in the copy either. "
        f"To start it: orchestr8 scale {name} --replicas 1 -n {quote(options.copy)}"
    )


def confine_released(
    documents: list[Document], source: str, name: str, hosts: Mapping[str, str], urls: Mapping[str, str]
) -> list[Document]:
    """Return the objects of a Compose project for its release in the copy ``name``. Raises BadRequest."""
    objects, options = copy.deepcopy(documents), CloneOptions(source=source, copy=name)
    for each in objects:
        kind, own_name = each["kind"], each["metadata"]["name"]
        try:
            if kind in (*WORKLOAD_KINDS, "Job"):
                _confine_workload(each, options)
            elif kind == CLAIM and each["spec"].get("storageClassName") == HOST_CLASS:
                raise BadRequest("it is a directory of a node, so use a named volume")
            elif kind == CLAIM:
                set_annotation(each, backup_policy.ENABLED, "false")
            elif kind == "Service" and "type" in each["spec"]:
                _make_internal(each["spec"])
            elif kind == "NetworkPolicy" and own_name in (ISOLATION_POLICY, BUILD_POLICY):
                raise BadRequest("it would replace the copy's own policy, so rename the service")
            elif kind == "NetworkPolicy" and "policyTypes" in each["spec"]:
                _keep_ingress_rules(each["spec"], options)
        except BadRequest as error:
            raise BadRequest(f"{kind.lower()}/{own_name} is not safe in a copy of {source}: {error.message}") from error
    set_copy_variables(objects, urls)
    use_copy_hosts(objects, hosts)
    return objects


def describe_uncopied_kind(resource: str, documents: Iterable[Document], *, may_list: bool) -> str:
    """Return a note about the objects of a kind outside COPIED_KINDS, or "". It needs only their metadata."""
    if not (authored := [each for each in documents if not export.is_created_by_cluster(each)]):
        return ""
    names = [each["metadata"]["name"] for each in authored]
    more = f" and {len(names) - _NAMES_SHOWN} more" if names[_NAMES_SHOWN:] else ""
    listed = f" ({', '.join(names[:_NAMES_SHOWN])}{more})" if may_list else ""
    kind = export.built_in_kind(authored[0])
    reason = "they would run again" if kind == "Job" else "they could act on production or on external resources"
    return f"{resource}{listed} are not copied: {reason}"


def copy_namespace(options: CloneOptions, source_labels: Mapping[str, str]) -> Document:
    """Return the Namespace. It has none of production's labels, by which policies and gateways grant access.

    Pod Security keeps later pods from using the host's network or files.
    """
    level = "restricted" if pod_security.level_of(source_labels, "enforce") == "restricted" else "baseline"
    metadata = {"name": options.copy, "labels": {_ENFORCE: level}, "annotations": {CLONE_OF: options.source}}
    return {"apiVersion": "v1", "kind": "Namespace", "metadata": metadata}


def isolation_policy() -> Document:
    policy = _egress_policy(ISOLATION_POLICY, {}, [{"to": [{"podSelector": {}}]}])
    policy["metadata"]["annotations"] = {ISOLATE_FROM_NODE: "true"}
    return policy


def build_policy(documents: Iterable[Document], pod_ranges: Sequence[str]) -> Document:
    """Return the policy that lets a preview's builds download packages, as far as production's builds may."""
    specs = [
        each["spec"]
        for each in documents
        if each["kind"] == "NetworkPolicy"
        and "Egress" in each["spec"]["policyTypes"]
        and selectors.from_object(msgspec.convert(each["spec"].get("podSelector", {}), LabelSelector)).matches(
            {BUILD_LABEL: "true"}
        )
    ]
    outside = [
        {"ipBlock": {"cidr": cidr, "except": [each for each in pod_ranges if (":" in each) == is_v6]}}
        for cidr, is_v6 in (("0.0.0.0/0", False), ("::/0", True))
    ]
    rules = [rule for each in specs for rule in each.get("egress", ())] if specs else [{"to": outside}]
    return _egress_policy(BUILD_POLICY, {"matchLabels": {BUILD_LABEL: "true"}}, rules)


def is_skipped(document: Document) -> bool:
    return annotations_of(document).get(SKIP) == "true"


def _egress_policy(name: str, selector: Document, rules: list[Document]) -> Document:
    spec = {"podSelector": selector, "policyTypes": ["Egress"], "egress": rules}
    return {"apiVersion": "networking.k8s.io/v1", "kind": "NetworkPolicy", "metadata": {"name": name}, "spec": spec}


def _is_authored(document: Document) -> bool:
    kind, metadata = document["kind"], document["metadata"]
    owners = {each["kind"] for each in metadata.get("ownerReferences", ())}
    if "deletionTimestamp" in metadata or (is_skipped(document) and kind != CLAIM):
        return False
    if kind == CLAIM:  # any other owner marks a temporary claim
        return not owners or "StatefulSet" in owners
    if kind in ("Secret", "ConfigMap") and owners:  # their operator's object is not copied, but pods need them
        return True
    return not export.is_created_by_cluster(document) and not (kind == "Pod" and owners)


def _describe_excluded(document: Document) -> str:
    """Return a note about an object that is not authored, or "" if the copy gets its own or does not need it."""
    name = f"{document['kind'].lower()}/{document['metadata']['name']}"
    owners = document["metadata"].get("ownerReferences", ())
    if is_skipped(document) and document["kind"] != CLAIM and not owners:
        return f"{name} is not copied: it has the annotation {SKIP}"
    for owner in owners:
        if not export.built_in_kind(owner):
            return f"{name} is not copied: it belongs to the custom resource {owner['kind'].lower()}/{owner['name']}"
    return ""


def _copy_of(document: Document, options: CloneOptions, hosts: Mapping[str, str]) -> Document:
    manifest = export.as_manifest(document)
    kind, metadata = manifest["kind"], manifest["metadata"]
    metadata["namespace"] = options.copy
    metadata["annotations"] = {
        key: text for key, text in annotations_of(manifest).items() if not key.startswith(DROPPED_ANNOTATIONS)
    }
    if kind in WORKLOAD_KINDS:
        _confine_workload(manifest, options)
    elif kind == CLAIM:
        _detach_claim(manifest, options)
    elif kind == "Service":
        _make_internal(manifest["spec"])
    elif kind == "Ingress":
        _rename_hosts(manifest["spec"], hosts)
        if redirected := redirected_hosts(manifest):
            set_annotation(manifest, REDIRECT_HOSTS, ",".join(hosts[each] for each in redirected if each in hosts))
    elif kind == "NetworkPolicy":
        _keep_ingress_rules(manifest["spec"], options)
    elif kind == "RoleBinding":
        _keep_own_accounts(manifest, options)
    elif kind == "Secret" and manifest.get("type") == _CHANNEL_TYPE:
        raise _LeftOut("it would send the copy's alerts to production's channel")
    elif kind == "Secret" and ISSUED_MARKS & metadata["annotations"].keys():
        raise _LeftOut
    return manifest


def _confine_workload(manifest: Document, options: CloneOptions) -> None:
    kind, spec = manifest["kind"], manifest["spec"]
    if kind == "Pod" and spec.get("restartPolicy") != "Always":
        raise _LeftOut("it would run again")
    if DATABASE_LABEL in manifest["metadata"].get("labels", ()) and spec.get("replicas"):
        spec["replicas"] = 1  # no further pod could use the volume, so a rehearsal would wait in vain
    if kind == "CronJob":
        spec["suspend"] = True
        spec = spec["jobTemplate"]["spec"]
    template = manifest if kind == "Pod" else spec["template"]
    pod = template["spec"]
    pod.pop("priorityClassName", None)  # the copy must not preempt production's pods
    detach_from_host(pod, options.removed_host_paths)
    if problems := list(host_access(template)):
        raise BadRequest(f"it uses {', '.join(problems)}")
    ephemeral = (each["ephemeral"]["volumeClaimTemplate"] for each in pod.get("volumes", ()) if "ephemeral" in each)
    for claim in (*spec.get("volumeClaimTemplates", ()), *ephemeral):
        _detach_claim(claim, options)


def detach_from_host(pod: Document, removed_host_paths: Collection[str] = ()) -> None:
    """Remove the node's ports from a pod's spec, and those of its paths that the pod can do without."""
    for container in (*pod["containers"], *pod.get("initContainers", ())):
        for port in container.get("ports", ()):
            port.pop("hostPort", None)
            port.pop("hostIP", None)
    remove_harmless_mounts(pod, removed_host_paths)


def host_access(template: Document) -> Iterator[str]:
    """Yield the ways in which a pod could bypass its network policy or share files with production."""
    pod = template["spec"]
    yield from pod_security.violations(msgspec.convert(pod, PodSpec), "baseline")
    for volume in pod.get("volumes", ()):
        for source in volume.keys() - _PRIVATE_VOLUMES - {"hostPath"}:
            yield f'the {source} volume "{volume["name"]}"'
    if BUILD_LABEL in template.get("metadata", {}).get("labels", ()):
        yield f"the label {BUILD_LABEL}"


def _detach_claim(claim: Document, options: CloneOptions) -> None:
    """Make a claim ask for a new volume on a node's disk. Another provisioner could hand out production's directory."""
    spec, annotations = claim["spec"], annotations_of(claim)
    if spec.get("volumeMode") == "Block":
        raise BadRequest("it has a block volume, which only a CSI driver provides")
    for field in ("volumeName", "selector", "dataSource", "dataSourceRef", "volumeAttributesClassName"):
        spec.pop(field, None)
    if (name := annotations.get(OLD_CLASS, spec.get("storageClassName"))) in options.own_classes:
        spec["storageClassName"] = name
    elif name is not None or not options.is_default_class_own:
        spec |= {"storageClassName": LOCAL_CLASS, "accessModes": ["ReadWriteOnce"]}
    kept = {key: text for key, text in annotations.items() if key in _CLAIM_ANNOTATIONS}
    claim.setdefault("metadata", {})["annotations"] = kept | {backup_policy.ENABLED: "false", CLONE_OF: options.source}


def _make_internal(spec: Document) -> None:
    if spec.get("type") == "ExternalName":
        raise _LeftOut("it points outside the copy")
    spec["type"] = "ClusterIP"
    for field in _EXTERNAL_SERVICE_FIELDS:
        spec.pop(field, None)
    for port in spec.get("ports", ()):
        port.pop("nodePort", None)


def _keep_ingress_rules(spec: Document, options: CloneOptions) -> None:
    """Policies add up, so any egress rule would reopen the copy."""
    if "Ingress" not in spec["policyTypes"]:
        raise _LeftOut("it has only egress rules")
    spec["policyTypes"] = ["Ingress"]
    spec.pop("egress", None)
    for peer in (peer for rule in spec.get("ingress", ()) for peer in rule.get("from", ())):
        labels = peer.get("namespaceSelector", {}).get("matchLabels", {})
        if labels.get(_NAME_LABEL) == options.source:
            labels[_NAME_LABEL] = options.copy


def _keep_own_accounts(binding: Document, options: CloneOptions) -> None:
    """Anyone else would keep access to production's Secrets through the copy, even after losing it in production."""
    binding["subjects"] = [
        each | {"namespace": options.copy}
        for each in binding.get("subjects", ())
        if each["kind"] == "ServiceAccount" and each.get("namespace", options.source) == options.source
    ]
    if not binding["subjects"]:
        raise _LeftOut("it grants access to users or to other namespaces")


def map_hosts(documents: Sequence[Document], options: CloneOptions) -> dict[str, str]:
    ingresses = [each for each in documents if each["kind"] == "Ingress"]
    named = {rule["host"] for each in ingresses for rule in each["spec"].get("rules", ()) if rule.get("host")}
    redirected = {host for each in ingresses for host in redirected_hosts(each)}
    used = sorted(named, key=lambda it: ("*" in it, it in redirected, len(it), it))
    if not options.host or not used:
        return {}
    main = options.main_host if options.main_host in used else used[0]

    def renamed(host: str) -> str:
        if host == main:
            return options.host
        if host.endswith(f".{main}"):
            return host.removesuffix(main) + options.host
        return f"{re.sub('[^a-z0-9]+', '-', host)[:_LABEL_CHARS].strip('-')}.{options.host}"

    hosts = {each: renamed(each) for each in used}
    if taken := sorted(hosts.keys() & hosts.values()):
        raise BadRequest(f"host: {options.source} already serves {taken[0]}: choose another name for the copy")
    return hosts


def _rename_hosts(spec: Document, hosts: Mapping[str, str]) -> None:
    """A default backend and rules without a host would receive production's requests."""
    spec.pop("defaultBackend", None)
    spec["rules"] = [
        each | {"host": hosts[each["host"]]} for each in spec.get("rules", ()) if each.get("host") in hosts
    ]
    if not spec["rules"]:
        raise _LeftOut("it has no host name" if hosts else "the copy has no host name")
    spec["tls"] = [
        each | {"hosts": [hosts[host] for host in each.get("hosts", ()) if host in hosts] or list(hosts.values())}
        for each in spec.get("tls", ())
    ]
