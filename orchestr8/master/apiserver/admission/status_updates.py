"""Decide which metadata a write to ``/status`` may change. Pure.

Older Kubernetes kinds accept labels and annotations in a status update, and controllers rely on that. Newer and custom
kinds do not.

Source: observed behaviour of kube-apiserver (tests/kubernetes/test_status_updates.py).
"""

from __future__ import annotations

from typing import Any

from orchestr8.api.custom.object import CustomObject
from orchestr8.api.meta import with_metadata

_STATUS_ONLY_KINDS = frozenset(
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
    """Return ``old`` with the labels and annotations from ``new`` that its kind accepts."""
    if isinstance(old, CustomObject) or old.kind in _STATUS_ONLY_KINDS:
        return old
    labels = (old if old.kind == "Deployment" else new).metadata.labels
    return with_metadata(old, labels=labels, annotations=new.metadata.annotations)
