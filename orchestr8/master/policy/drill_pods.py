"""Apply a copy's rules for pods to every pod of a drill. Pure.

The rules apply at admission and not to the workloads, so they also hold for the pods that an operator or a later
release creates. The host's firewall cannot hold a pod that is privileged or uses the host's network.
"""

from __future__ import annotations

from collections.abc import Iterator

import msgspec

from orchestr8.api.cluster.ingress_settings import DRILL_PROXY_GROUP, HAPROXY_IMAGE
from orchestr8.api.encoding import codec
from orchestr8.api.fields import change
from orchestr8.api.pods.pod import EnvVar, Pod, PodSecurityContext, PodSpec
from orchestr8.api.storage.claim import PersistentVolumeClaim
from orchestr8.api.storage.volume import PersistentVolume, is_locally_provisioned
from orchestr8.applications.clone import detach_from_host, host_access
from orchestr8.store.view import View


def confined_pod(pod: Pod) -> Pod:
    """Return the pod as a drill runs it. Its only node stands in for all of production's, whatever their labels."""
    if any(each.image == HAPROXY_IMAGE for each in pod.spec.containers):
        return change(pod, spec=_in_proxy_group(pod.spec))
    spec = change(_detached(pod.spec), node_selector={})
    is_daemon = any(each.kind == "DaemonSet" for each in pod.metadata.owner_references)  # its affinity names its node
    return change(pod, spec=spec if is_daemon else change(spec, affinity=None))


def drill_obstacle(spec: PodSpec, namespace: str, view: View) -> str:
    """Return why a drill does not run the pod, or ""."""
    problems = [*host_access({"spec": codec.to_builtins(_detached(spec))}), *_outside_claims(spec, namespace, view)]
    return f"it uses {', '.join(problems)}" if problems else ""


def _in_proxy_group(spec: PodSpec) -> PodSpec:
    context = change(spec.security_context or PodSecurityContext(), run_as_group=DRILL_PROXY_GROUP)
    option = EnvVar(name="TAR_OPTIONS", value="--no-same-owner")  # it unpacks its configuration, and cannot chown
    containers = tuple(change(each, env=(*each.env, option)) for each in spec.containers)
    return change(spec, security_context=context, containers=containers)


def _detached(spec: PodSpec) -> PodSpec:
    document = codec.to_builtins(spec)
    detach_from_host(document)
    return msgspec.convert(document, PodSpec)


def _outside_claims(spec: PodSpec, namespace: str, view: View) -> Iterator[str]:
    for source in filter(None, (each.persistent_volume_claim for each in spec.volumes)):
        claim = view.get(PersistentVolumeClaim, namespace, source.claim_name)
        volume = view.get(PersistentVolume, "", claim.spec.volume_name or "") if claim else None
        if volume is not None and not is_locally_provisioned(volume):
            yield f'the claim "{source.claim_name}", whose data is in no backup'
