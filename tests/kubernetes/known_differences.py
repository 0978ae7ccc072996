"""Known differences between our API and kube-apiserver. The goal is to shorten this table.

Each key is a reason. Its value is a pattern for the lines of ``yardstick.unknown_differences`` that it explains.
"""

from __future__ import annotations

import re

KNOWN = {
    # -- only orchestr8 warns ----------------------------------------------------------------------------------------
    "what is not carried out is named": r"only we warn: .*(not supported by|has no effect on) orchestr8",
    # -- stored differently ------------------------------------------------------------------------------------------
    "no image has such a name": r"^Pod: spec.containers\[0\].imagePullPolicy is 'IfNotPresent' in Kubernetes, 'Always'",
    "the cluster's own eviction seconds": r"tolerationSeconds is 300 in Kubernetes, 3 here",
    "Kubernetes' 7 s more are a sign to itself": r"expirationSeconds is 3607 in Kubernetes, 3600 here",
    "a controller or the node writes it a moment later": (
        r"^(Node: (spec.taints|status.(daemonEndpoints|nodeInfo|allocatable)) is"
        r"|Pod: status.conditions is .*SchedulingGated)"
    ),
    "each server reads its own clock": r"status.lastPhaseTransitionTime is '.*' in Kubernetes, '.*' here",
    "only clients of a removed version read it": r"deprecated.daemonset.template.generation",
    "we count its changes too": r"^HorizontalPodAutoscaler: metadata.generation",
    "volumes of the old drivers are kept as they were written": r"\.(iscsi|rbd|azureDisk|scaleIO)\.\w+ is .* None here",
    "amounts are not rounded to thousandths, nor cut at 64 bits": r"'100u' here|'100Ei' here|byte value \"(1m|100u)\"",
    "empty counts as absent": r"(service.path|caBundle|reclaimPolicy|ControllerRevision: data) is (''|{}|None) in",
    "a pod that asks for nothing as a whole has its containers' class": r"^Pod: status.qosClass is 'BestEffort'",
    "we warn when an object is made or its spec changes, not at every request": (
        r"^(Endpoints: only Kubernetes warns: v1 Endpoints|PersistentVolumeClaim: only Kubernetes warns: metadata)"
    ),
    "the count of a series is always sent, as the newer group does": r"^Event: series.count is None in Kubernetes, 0",
    "a headless Service without a selector has one family unless it asks for two, so that it can get a selector": (
        r"^Service: spec.ipFamil.*(IPv6|Dual).* in Kubernetes, (\['IPv[46]'\]|'SingleStack') here"
    ),
    "a certificate has no credential-id here": r"^CertificateSigningRequest: spec.extra",
}
_ANY = re.compile("|".join(f"(?:{pattern})" for pattern in KNOWN.values()))


def is_known(difference: str) -> bool:
    return _ANY.search(difference) is not None
