"""Remove duplicate owner references. Pure. Source: observed behaviour of kube-apiserver."""

from __future__ import annotations

from collections import Counter
from typing import Any

from orchestr8.api.meta import with_metadata
from orchestr8.master.apiserver.admission.context import Admitted

_WARNING = (
    ".metadata.ownerReferences contains duplicate entries; API server dedups owner references in 1.20+, and may reject"
    " such requests as early as 1.24; please fix your requests; duplicate UID(s) observed: "
)


def with_distinct_owners(obj: Any) -> Admitted:
    """Return the object without duplicate owner references, and a warning if there were any."""
    owners = obj.metadata.owner_references
    if len(owners) < 2 or len(counts := Counter(owners)) == len(owners):
        return Admitted(obj)
    repeated = [owner.uid for owner, count in counts.items() if count > 1]
    return Admitted(with_metadata(obj, owner_references=tuple(counts)), (_WARNING + ", ".join(repeated),))
