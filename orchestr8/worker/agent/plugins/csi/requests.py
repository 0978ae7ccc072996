"""Builds the requests that mount a CSI volume. Pure. Source: Kubernetes CSI documentation, "CSIDriver Object"."""

from __future__ import annotations

from collections.abc import Collection

import msgspec

from orchestr8.rpc.methods.csi import VolumeGrant
from orchestr8.worker.agent.host.volumes.base import FsGroupOwnership
from orchestr8.worker.agent.plugins.csi import messages
from orchestr8.worker.agent.plugins.csi.mounts import CsiMount
from orchestr8.worker.grpc.messages import Message

_PREFIX = "csi.storage.k8s.io/"


class CsiRequests(msgspec.Struct, frozen=True):
    """The requests for one mount, given the master's grant and the driver's node capabilities."""

    mount: CsiMount
    grant: VolumeGrant
    capabilities: Collection[int]

    def stage(self, staging_path: str) -> messages.NodeStageVolumeRequest:
        return messages.NodeStageVolumeRequest(
            volume_id=self.mount.source.volume_handle,
            publish_context=self.grant.publish_context,
            staging_target_path=staging_path,
            volume_capability=self._capability(),
            secrets=self.grant.stage_secrets,
            volume_context=self.mount.source.volume_attributes,
        )

    def publish(self, staging_path: str, target: str, tokens: str) -> messages.NodePublishVolumeRequest:
        """``tokens`` is the JSON text of the service account tokens that the driver has asked for, or ""."""
        secrets, context = dict(self.grant.publish_secrets), self._volume_context()
        if tokens:
            destination = secrets if self.grant.driver.service_account_token_in_secrets else context
            destination[f"{_PREFIX}serviceAccount.tokens"] = tokens
        return messages.NodePublishVolumeRequest(
            volume_id=self.mount.source.volume_handle,
            publish_context=self.grant.publish_context,
            staging_target_path=staging_path,
            target_path=target,
            volume_capability=self._capability(),
            readonly=self.mount.read_only,
            secrets=secrets,
            volume_context=context,
        )

    def expand(self, staging_path: str, target: str, size_bytes: int) -> messages.NodeExpandVolumeRequest:
        return messages.NodeExpandVolumeRequest(
            volume_id=self.mount.source.volume_handle,
            volume_path=target,
            capacity_range=messages.Number(size_bytes),
            staging_target_path=staging_path,
            volume_capability=self._capability(),
            secrets=self.grant.expand_secrets,
        )

    def ownership(self) -> FsGroupOwnership | None:
        """Return the fsGroup that the node must apply after publishing, if any."""
        mount, policy, security = self.mount, self.grant.driver.fs_group_policy, self.mount.pod.spec.security_context
        if security is None or security.fs_group is None or mount.read_only or mount.is_block:
            return None
        if policy == "None" or messages.CAN_SET_GROUP in self.capabilities:
            return None
        if policy != "File" and not (
            mount.source.fs_type and {"ReadWriteOnce", "ReadWriteOncePod"} & {*mount.access_modes}
        ):
            return None
        return FsGroupOwnership(
            gid=security.fs_group, on_root_mismatch=security.fs_group_change_policy == "OnRootMismatch"
        )

    def _volume_context(self) -> dict[str, str]:
        pod, context = self.mount.pod, dict(self.mount.source.volume_attributes)
        if self.grant.driver.pod_info_on_mount:
            context |= {
                f"{_PREFIX}pod.name": pod.metadata.name,
                f"{_PREFIX}pod.namespace": pod.metadata.namespace,
                f"{_PREFIX}pod.uid": pod.metadata.uid,
                f"{_PREFIX}serviceAccount.name": pod.spec.service_account_name or "default",
                f"{_PREFIX}ephemeral": "true" if self.mount.volume is None else "false",
            }
        return context

    def _capability(self) -> messages.VolumeCapability:
        mount, mode = self.mount, messages.Number(self._access_mode())
        if mount.is_block:
            return messages.VolumeCapability(block=Message(), mount=None, access_mode=mode)
        security = mount.pod.spec.security_context
        group = security.fs_group if security is not None and messages.CAN_SET_GROUP in self.capabilities else None
        options = messages.MountVolume(
            fs_type=mount.source.fs_type,
            mount_flags=list(mount.volume.spec.mount_options) if mount.volume is not None else [],
            volume_mount_group="" if group is None else str(group),
        )
        return messages.VolumeCapability(block=None, mount=options, access_mode=mode)

    def _access_mode(self) -> int:
        """Map the volume's first access mode, as the kubelet does."""
        first = self.mount.access_modes[0]
        if first == "ReadWriteMany":
            return messages.MULTI_NODE_MULTI_WRITER
        if first == "ReadOnlyMany":
            return messages.MULTI_NODE_READER_ONLY
        if messages.CAN_LIMIT_WRITERS not in self.capabilities:
            return messages.SINGLE_NODE_WRITER
        return messages.SINGLE_NODE_SINGLE_WRITER if first == "ReadWriteOncePod" else messages.SINGLE_NODE_MULTI_WRITER
