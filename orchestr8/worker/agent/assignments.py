"""The node's assignments: the pods that the masters want it to run, and the objects that it needs to know.

Masters send a full set, possibly in several parts, followed by incremental changes. Nothing takes effect until the last
part arrives. The set is also saved to disk, so that a worker can start its pods while all masters are down.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from itertools import chain
from typing import Self

import msgspec
import trio

from orchestr8.api.access.trust_bundles import ClusterTrustBundle
from orchestr8.api.cluster.node import Node
from orchestr8.api.cluster.settings import DEFAULTS, NAME, ClusterSettings
from orchestr8.api.core.configuration import ConfigMap, Secret
from orchestr8.api.devices.claims import ResourceClaim
from orchestr8.api.encoding import codec
from orchestr8.api.images.loaded_image import LoadedImage
from orchestr8.api.meta import Object, ObjectMeta
from orchestr8.api.network.pod_addresses import POD_ADDRESSES, PodAddresses
from orchestr8.api.network.policy import NetworkPolicy, PeerSet
from orchestr8.api.network.reservations import API_SERVICE
from orchestr8.api.network.service import EndpointSlice, Service
from orchestr8.api.pods.mirror_pods import mirrored_uid
from orchestr8.api.pods.pod import Pod, PodStatus
from orchestr8.api.storage.claim import PersistentVolumeClaim
from orchestr8.api.storage.volume import PersistentVolume
from orchestr8.api.well_known import BASIC_AUTH_SECRET, DOCKER_CFG_SECRET, DOCKER_CONFIG_JSON_SECRET
from orchestr8.error_boundary import raising
from orchestr8.errors import BadRequest, CorruptState, Orchestr8Error
from orchestr8.logs import get_logger
from orchestr8.pki.encryption_keys import FIRST
from orchestr8.rpc.methods.nodes import AssignmentsMessage
from orchestr8.rpc.packs import unpack
from orchestr8.util.wakeup import Wakeup
from orchestr8.worker.agent.host.base import Host
from orchestr8.worker.agent.host.volumes.base import VolumeFailed
from orchestr8.worker.agent.outbox import PodName

PULL_SECRETS = (DOCKER_CONFIG_JSON_SECRET, DOCKER_CFG_SECRET, BASIC_AUTH_SECRET)
KINDS = frozenset(
    {
        "ClusterSettings",
        "ClusterTrustBundle",
        "LoadedImage",
        "Namespace",
        "Pod",
        "ConfigMap",
        "Secret",
        "PersistentVolume",
        "PersistentVolumeClaim",
        "ResourceClaim",
        "RuntimeClass",
        "Node",
        "Service",
        "EndpointSlice",
        "NetworkPolicy",
        "PeerSet",
        POD_ADDRESSES,
    }
)

ObjectKey = tuple[str, str, str]  # kind, namespace, name
ASSIGNMENTS_FILE = "assignments"
_SAVE_SECONDS = 0.5
_SAVE_BYTES_PER_SECOND = 300_000  # for changes elsewhere in the cluster, which never stop in a large one
_SAVE_RETRY_SECONDS = 10.0  # retry delay after a failure, such as a full disk


class _Named(msgspec.Struct, frozen=True):
    metadata: ObjectMeta


_NAMED = msgspec.json.Decoder(_Named)


class Assignments(msgspec.Struct, frozen=True, kw_only=True):
    """One set of assignments.

    ``pending`` accumulates a full set until its last part arrives. ``undecodable`` maps each object of the last message
    that this version cannot decode to the reason. ``static`` holds the static pods by UID; they do not come from a
    master and are not saved.
    """

    revision: int = 0
    objects: Mapping[ObjectKey, Object] = {}
    pending: Mapping[ObjectKey, Object] | None = None
    undecodable: Mapping[ObjectKey, str] = {}
    static: Mapping[str, Pod] = {}

    def accept(self, message: AssignmentsMessage) -> Assignments:
        """Return the assignments that result from applying one stream message.

        An object that fails to decode keeps its previous version: masters may be newer than this node, and one such
        object must not block the others. Raises BadRequest if an object's metadata is unreadable.
        """
        base = {} if message.get("full") else dict(self.objects if self.pending is None else self.pending)
        undecodable: dict[ObjectKey, str] = {}
        for part in chain(map(unpack, message.get("packs") or ()), [message]):
            self._apply(part, base, undecodable)
        if message.get("more"):
            return msgspec.structs.replace(self, pending=base, undecodable=undecodable)
        revision = int(message.get("revision") or 0)
        return Assignments(revision=revision, objects=base, undecodable=undecodable, static=self.static)

    def _apply(
        self, message: AssignmentsMessage, base: dict[ObjectKey, Object], undecodable: dict[ObjectKey, str]
    ) -> None:
        for item in (*(message.get("objects") or ()), *(message.get("put") or ())):
            if item["kind"] not in KINDS:
                continue
            try:
                with raising(BadRequest, "decoding an object", BadRequest, kind=item["kind"]):
                    obj = codec.decode(item["kind"], item["data"])
            except BadRequest as error:
                name, obj = self._previous_version(item["kind"], item["data"])
                undecodable[name] = error.message
            else:
                name = (item["kind"], obj.metadata.namespace, obj.metadata.name)
            if obj is None:
                base.pop(name, None)
            else:
                base[name] = obj
        for gone in message.get("gone") or ():
            base.pop(gone, None)

    def _previous_version(self, kind: str, data: bytes) -> tuple[ObjectKey, Object | None]:
        """Return the key of an undecodable object and its previous version, if any."""
        try:
            metadata = _NAMED.decode(data).metadata
        except msgspec.DecodeError as error:
            raise BadRequest(f"{kind}: {error}") from error
        name = (kind, metadata.namespace, metadata.name)
        earlier = self.objects.get(name)
        return name, earlier if earlier is not None and earlier.metadata.uid == metadata.uid else None

    def with_status(self, name: PodName, status: PodStatus) -> Assignments:
        """Return a copy with the pod's status replaced, or ``self`` if the pod is no longer assigned."""
        key = ("Pod", name.namespace, name.name)
        pod = self.objects.get(key)
        if not isinstance(pod, Pod) or pod.metadata.uid != name.uid:
            return self
        changed = msgspec.structs.replace(pod, status=status)
        return msgspec.structs.replace(self, objects={**self.objects, key: changed})

    # -- reading ------------------------------------------------------------------------------------------

    def pods(self) -> dict[str, Pod]:
        """Return the pods to run, by UID. A static pod replaces its mirror pod and inherits the mirror's status."""
        pods = {
            obj.metadata.uid: obj for obj in self.objects.values() if isinstance(obj, Pod) and not mirrored_uid(obj)
        }
        for uid, pod in self.static.items():
            mirror = self.mirror_pod(uid)
            stays = mirror is not None and mirror.metadata.deletion_timestamp is None
            pods[uid] = msgspec.structs.replace(pod, status=mirror.status) if mirror and stays else pod
        return pods

    def mirror_pod(self, uid: str) -> Pod | None:
        """Return the mirror pod of the static pod with this uid, or None if there is no such pod or mirror."""
        pod = self.static.get(uid)
        mirror = pod and self.objects.get(("Pod", pod.metadata.namespace, pod.metadata.name))
        return mirror if isinstance(mirror, Pod) and mirrored_uid(mirror) == uid else None

    def api_uid(self, uid: str) -> str:
        """Return the pod's uid in the API, which for a static pod is that of its mirror."""
        mirror = self.mirror_pod(uid)
        return uid if mirror is None else mirror.metadata.uid

    def has_all_mirrors(self) -> bool:
        """Return whether every static pod has a live mirror pod and no other mirror pods exist."""
        mirrors = [obj for obj in self.objects.values() if isinstance(obj, Pod) and mirrored_uid(obj)]
        kept = all(each.metadata.deletion_timestamp is None for each in mirrors)
        return kept and sorted(map(mirrored_uid, mirrors)) == sorted(self.static)

    def nodes(self) -> list[Node]:
        return [obj for obj in self.objects.values() if isinstance(obj, Node)]

    def services(self) -> list[Service]:
        return [obj for obj in self.objects.values() if isinstance(obj, Service)]

    def slices(self) -> list[EndpointSlice]:
        return [obj for obj in self.objects.values() if isinstance(obj, EndpointSlice)]

    def api_endpoints(self) -> EndpointSlice | None:
        """Return the EndpointSlice of the API servers."""
        endpoints = self.objects.get(("EndpointSlice", *API_SERVICE))
        return endpoints if isinstance(endpoints, EndpointSlice) else None

    def policies(self) -> list[NetworkPolicy]:
        """Return the network policies that select a pod of this node."""
        return [obj for obj in self.objects.values() if isinstance(obj, NetworkPolicy)]

    def peer_sets(self) -> list[PeerSet]:
        return [obj for obj in self.objects.values() if isinstance(obj, PeerSet)]

    def pod_addresses(self) -> list[PodAddresses]:
        return [obj for obj in self.objects.values() if isinstance(obj, PodAddresses)]

    def loaded_images(self) -> list[LoadedImage]:
        return [obj for obj in self.objects.values() if isinstance(obj, LoadedImage)]

    def trust_bundles(self) -> list[ClusterTrustBundle]:
        return [obj for obj in self.objects.values() if isinstance(obj, ClusterTrustBundle)]

    def settings(self) -> ClusterSettings:
        """Return the cluster settings, or the defaults if none are set."""
        settings = self.objects.get(("ClusterSettings", "", NAME))
        return settings if isinstance(settings, ClusterSettings) else DEFAULTS

    def node(self, name: str) -> Node | None:
        node = self.objects.get(("Node", "", name))
        return node if isinstance(node, Node) else None

    def namespace_uid(self, name: str) -> str:
        """Return the UID of a namespace that has a pod on this node, or ""."""
        namespace = self.objects.get(("Namespace", "", name))
        return "" if namespace is None else namespace.metadata.uid

    def config_map(self, namespace: str, name: str) -> ConfigMap | None:
        config_map = self.objects.get(("ConfigMap", namespace, name))
        return config_map if isinstance(config_map, ConfigMap) else None

    def secret(self, namespace: str, name: str) -> Secret | None:
        secret = self.objects.get(("Secret", namespace, name))
        return secret if isinstance(secret, Secret) else None

    def pull_secrets(self, pod: Pod) -> list[Secret]:
        """Return the pod's pull secrets that exist."""
        found = (self.secret(pod.metadata.namespace, each.name) for each in pod.spec.image_pull_secrets if each.name)
        return [secret for secret in found if secret is not None]

    def claim(self, namespace: str, name: str) -> PersistentVolumeClaim | None:
        claim = self.objects.get(("PersistentVolumeClaim", namespace, name))
        return claim if isinstance(claim, PersistentVolumeClaim) else None

    def claim_of(self, volume: PersistentVolume) -> PersistentVolumeClaim | None:
        reference = volume.spec.claim_ref
        return self.claim(reference.namespace or "", reference.name or "") if reference is not None else None

    def resource_claim(self, namespace: str, name: str) -> ResourceClaim | None:
        claim = self.objects.get(("ResourceClaim", namespace, name))
        return claim if isinstance(claim, ResourceClaim) else None

    def resource_claims(self) -> list[ResourceClaim]:
        return [obj for obj in self.objects.values() if isinstance(obj, ResourceClaim)]

    def volume(self, name: str) -> PersistentVolume | None:
        volume = self.objects.get(("PersistentVolume", "", name))
        return volume if isinstance(volume, PersistentVolume) else None

    def volumes(self) -> list[PersistentVolume]:
        return [obj for obj in self.objects.values() if isinstance(obj, PersistentVolume)]

    # -- persistence --------------------------------------------------------------------------------------

    def dump(self, encoded: dict[ObjectKey, tuple[Object, bytes]] | None = None) -> bytes:
        """Encode the assignments for saving. Pull-only Secrets are omitted to keep registry credentials off the
        disk. ``encoded`` carries the unchanged objects from one call to the next.
        """
        pods = list(self.pods().values())
        saved = {name: obj for name, obj in self.objects.items() if not _is_pull_only_secret(obj, pods)}
        encoded = {} if encoded is None else encoded
        for name in encoded.keys() - saved.keys():
            del encoded[name]
        for name, obj in saved.items():
            if name not in encoded or encoded[name][0] is not obj:
                encoded[name] = obj, codec.encode(obj)
        objects = [{"kind": name[0], "data": encoded[name][1]} for name in saved]
        return msgspec.msgpack.encode({"format": 1, "revision": self.revision, "objects": objects})


def _is_pull_only_secret(obj: Object, pods: Iterable[Pod]) -> bool:
    """Return whether the object is a Secret that is used only to pull images.

    A pod may also use a pull secret in a volume or environment variable, and then needs it after a restart.
    """
    if not isinstance(obj, Secret) or obj.type not in PULL_SECRETS:
        return False
    name = obj.metadata.name
    return not any(name in _referenced_secrets(pod) for pod in pods if pod.metadata.namespace == obj.metadata.namespace)


def _referenced_secrets(pod: Pod) -> set[str | None]:
    names = {volume.secret.secret_name for volume in pod.spec.volumes if volume.secret is not None}
    for volume in pod.spec.volumes:
        sources = volume.projected.sources if volume.projected is not None else ()
        names |= {source.secret.name for source in sources if source.secret is not None}
    for container in pod.spec.init_and_main_containers:
        names |= {source.secret_ref.name for source in container.env_from if source.secret_ref is not None}
        names |= {
            variable.value_from.secret_key_ref.name
            for variable in container.env
            if variable.value_from is not None and variable.value_from.secret_key_ref is not None
        }
    return names


def load(data: bytes) -> Assignments:
    """Decode the output of ``dump``. Raises CorruptState."""
    try:
        saved = msgspec.msgpack.decode(data)
        if saved.get("format") != 1:
            raise CorruptState(
                f"the saved assignments have format {saved.get('format')!r}, but this version supports only format 1"
            )
        return Assignments().accept(msgspec.convert({**saved, "full": True}, AssignmentsMessage))
    except (msgspec.DecodeError, AttributeError, KeyError, TypeError, Orchestr8Error) as error:
        raise CorruptState(f"cannot read the saved assignments: {error}") from error


class AssignmentStore:
    """The last accepted assignments, saved to disk so that the agent can start without a master."""

    def __init__(self, host: Host, assignments: Assignments) -> None:
        self._assignments = assignments
        self._host = host
        self._unsaved = Wakeup()
        self._encoded: dict[ObjectKey, tuple[Object, bytes]] = {}
        self._own_change = trio.Event()

    @classmethod
    async def open(cls, host: Host) -> Self:
        """Load the saved assignments, or start with an empty set if they are unreadable."""
        try:
            data = await host.load(ASSIGNMENTS_FILE)
            return cls(host, load(data) if data is not None else Assignments())
        except CorruptState as error:
            get_logger().error(
                "starting without the saved assignments; a master will send them again", why=error.message
            )
            return cls(host, Assignments())

    def assignments(self) -> Assignments:
        return self._assignments

    def accept(self, message: AssignmentsMessage) -> bool:
        """Apply a message from a master. Return whether the set is complete, with no more parts pending."""
        self._assignments = self._assignments.accept(message)
        for (kind, namespace, name), why in self._assignments.undecodable.items():
            get_logger().error(
                "cannot decode an object; keeping its previous version", object=f"{kind} {namespace}/{name}", why=why
            )
        if any(message.get(each) for each in ("objects", "put", "gone")):
            self._own_change.set()
        if self._assignments.pending is None:
            self._unsaved.set()
        return self._assignments.pending is None

    def use_static(self, pods: Mapping[str, Pod]) -> None:
        self._assignments = msgspec.structs.replace(self._assignments, static=pods)

    def save_final_status(self, pod: PodName, status: PodStatus) -> None:
        """Save a pod's final status, so that a restarted agent does not rerun it even if no master knows the result."""
        self._assignments = self._assignments.with_status(pod, status)
        self._own_change.set()
        self._unsaved.set()

    async def save_changes(self) -> None:
        """Save the assignments to disk after every change. Runs until cancelled."""
        while True:
            await self._unsaved.wait()
            self._own_change = trio.Event()
            pause_seconds = await self._save() / _SAVE_BYTES_PER_SECOND - _SAVE_SECONDS
            await trio.sleep(_SAVE_SECONDS)
            if pause_seconds > 0:
                with trio.move_on_after(pause_seconds):
                    await self._own_change.wait()

    async def _save(self) -> int:
        """Return the number of bytes that were saved."""
        data = self._assignments.dump(self._encoded)
        security = self._assignments.settings().spec.security
        try:
            await self._host.save_encrypted(ASSIGNMENTS_FILE, data, security.encryption_key_generation or FIRST)
        except VolumeFailed as error:
            get_logger().error("failed to save the assignments; a restart will need a master", why=error.message)
            self._unsaved.set()
            await trio.sleep(_SAVE_RETRY_SECONDS)
            return 0
        return len(data)
