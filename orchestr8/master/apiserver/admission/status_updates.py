"""Decide what a write to ``/status`` changes besides the status. Pure.

Kubernetes' older kinds take labels and annotations from it, and controllers rely on that; its newer kinds and custom
ones take none. Source: the answers of kube-apiserver (tests/kubernetes/test_status_updates.py).
"""

from __future__ import annotations

from typing import Any

from orchestr8.api.custom.object import CustomObject
from orchestr8.api.meta import with_metadata

_STATUS_ALONE = frozenset(
    {
        "APIService",
        "DeviceTaintRule",
        "FlowSchema",
        "PodCertificateRequest",
        "PriorityLevelConfiguration",
        "ResourceClaim",
        "ServiceCIDR",
        "ValidatingAdmissionPolicy",
        "VolumeAttachment",
    }
)


def with_metadata_of_status_update(old: Any, new: Any) -> Any:
    """Return ``old`` with the labels and annotations that its kind takes from ``new``."""
    if isinstance(old, CustomObject) or old.kind in _STATUS_ALONE:
        return old
    labels = (old if old.kind == "Deployment" else new).metadata.labels
    return with_metadata(old, labels=labels, annotations=new.metadata.annotations)
