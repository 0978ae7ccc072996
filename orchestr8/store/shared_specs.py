"""Make the pods of one workload share the decoded parts of their spec, which are half of a pod's memory. Pure."""

from __future__ import annotations

from msgspec.structs import replace

from orchestr8.api.pods.pod import Pod, PodSpec

_OWNERS = 256  # the pods of a workload are written, and listed in a snapshot, close together


class SharedSpecs:
    """The latest pod spec of each recently seen owner."""

    def __init__(self) -> None:
        self._by_owner: dict[str, PodSpec] = {}

    def share(self, pod: Pod) -> Pod:
        """Return a pod that is equal to ``pod``."""
        if not pod.metadata.owner_references:
            return pod
        owner = pod.metadata.owner_references[0].uid
        known = self._by_owner.pop(owner, None)
        if known is not None and (spec := replace(known, node_name=pod.spec.node_name)) == pod.spec:
            pod = replace(pod, spec=spec)
        self._by_owner[owner] = pod.spec
        if len(self._by_owner) > _OWNERS:
            del self._by_owner[next(iter(self._by_owner))]
        return pod
