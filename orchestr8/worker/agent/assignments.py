"""Holds what the masters want this node to run and to know, as accepted last.

A set comes whole (perhaps in parts) and then as changes; nothing is acted on before the last part is there. The same
value is saved on the disk, so that a worker starts its pods with all masters down.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import Any, Self

import msgspec
import trio

from orchestr8.api import codec
from orchestr8.api.access.trust_bundles import ClusterTrustBundle
from orchestr8.api.cluster.node import Node
from orchestr8.api.cluster.settings import DEFAULTS, NAME, ClusterSettings
from orchestr8.api.config import ConfigMap, Secret
from orchestr8.api.devices.claims import ResourceClaim
from orchestr8.api.images.loaded_image import LoadedImage
from orchestr8.api.meta import Object, ObjectMeta
from orchestr8.api.mirror_pods import mirrored_uid
from orchestr8.api.network.policy import NetworkPolicy, PeerSet
from orchestr8.api.network.reservations import API_SERVICE
from orchestr8.api.network.service import EndpointSlice, Service
from orchestr8.api.pods.pod import Pod, PodStatus
from orchestr8.api.storage.claim import PersistentVolumeClaim
from orchestr8.api.storage.volume import PersistentVolume
from orchestr8.api.well_known import BASIC_AUTH_SECRET, DOCKER_CFG_SECRET, DOCKER_CONFIG_JSON_SECRET
from orchestr8.errors import BadRequest, CorruptState, Orchestr8Error
from orchestr8.logs import get_logger
from orchestr8.pki.encryption_keys import FIRST
from orchestr8.wakeup import Wakeup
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
    }
)

ObjectKey = tuple[str, str, str]  # kind, namespace, name
ASSIGNMENTS_FILE = "assignments"
_SAVE_SECONDS = 0.5
_SAVE_AGAIN_SECONDS = 10.0  # after a failure, such as a full disk


class _Named(msgspec.Struct, frozen=True):
    metadata: ObjectMeta


_NAMED = msgspec.json.Decoder(_Named)


class Assignments(msgspec.Struct, frozen=True, kw_only=True):
    """Holds one set of assignments. ``pending`` has the parts of a whole set whose last part has not come yet.
    ``undecodable`` has the objects of the last message that this version does not understand, with the reason.
    ``static`` has the pods of the node's own files by uid, which are neither from a master nor saved."""

    revision: int = 0
    objects: Mapping[ObjectKey, Object] = {}
    pending: Mapping[ObjectKey, Object] | None = None
    undecodable: Mapping[ObjectKey, str] = {}
    static: Mapping[str, Pod] = {}

    def accept(self, message: Mapping[str, Any]) -> Assignments:
        """Return the assignments after one message of the stream.

        An object that does not decode keeps its earlier version: masters may be newer than this node, and what it does
        not understand must hold up nothing else. Raises BadRequest for an object without readable metadata.
        """
        base = {} if message.get("full") else dict(self.objects if self.pending is None else self.pending)
        unread: dict[ObjectKey, str] = {}
        for item in (*(message.get("objects") or ()), *(message.get("put") or ())):
            if item["kind"] not in KINDS:
                continue
            try:
                obj = codec.decode(item["kind"], bytes(item["data"]))
            except BadRequest as error:
                name, obj = self._before(item["kind"], bytes(item["data"]))
                unread[name] = error.message
            else:
                name = (item["kind"], obj.metadata.namespace, obj.metadata.name)
            if obj is None:
                base.pop(name, None)
            else:
                base[name] = obj
        for kind, namespace, name in message.get("gone") or ():
            base.pop((kind, namespace, name), None)
        if message.get("more"):
            return msgspec.structs.replace(self, pending=base, undecodable=unread)
        revision = int(message.get("revision") or 0)
        return Assignments(revision=revision, objects=base, undecodable=unread, static=self.static)

    def _before(self, kind: str, data: bytes) -> tuple[ObjectKey, Object | None]:
        """Return the name of an object of which no more can be read, and its version known before."""
        try:
            metadata = _NAMED.decode(data).metadata
        except msgspec.DecodeError as error:
            raise BadRequest(f"{kind}: {error}") from error
        name = (kind, metadata.namespace, metadata.name)
        earlier = self.objects.get(name)
        return name, earlier if earlier is not None and earlier.metadata.uid == metadata.uid else None

    def with_status(self, name: PodName, status: PodStatus) -> Assignments:
        """Replace the status of a pod with what this node reported last. A pod that is no longer assigned changes
        nothing."""
        key = ("Pod", name.namespace, name.name)
        pod = self.objects.get(key)
        if not isinstance(pod, Pod) or pod.metadata.uid != name.uid:
            return self
        changed = msgspec.structs.replace(pod, status=status)
        return msgspec.structs.replace(self, objects={**self.objects, key: changed})

    # -- reading ------------------------------------------------------------------------------------------

    def pods(self) -> dict[str, Pod]:
        """Return the pods to run by their uid: static ones in place of their mirrors, with the status of those."""
        pods = {
            obj.metadata.uid: obj for obj in self.objects.values() if isinstance(obj, Pod) and not mirrored_uid(obj)
        }
        for uid, pod in self.static.items():
            mirror = self.mirror_of(uid)
            stays = mirror is not None and mirror.metadata.deletion_timestamp is None
            pods[uid] = msgspec.structs.replace(pod, status=mirror.status) if mirror and stays else pod
        return pods

    def mirror_of(self, uid: str) -> Pod | None:
        """Return the mirror of the static pod with this uid; None without one, and for any other pod."""
        pod = self.static.get(uid)
        mirror = pod and self.objects.get(("Pod", pod.metadata.namespace, pod.metadata.name))
        return mirror if isinstance(mirror, Pod) and mirrored_uid(mirror) == uid else None

    def api_uid(self, uid: str) -> str:
        """Return the uid by which the API knows a pod of this node."""
        mirror = self.mirror_of(uid)
        return uid if mirror is None else mirror.metadata.uid

    def has_all_mirrors(self) -> bool:
        """Return whether each static pod has a mirror that is not being deleted, and there is no other mirror."""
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
        """Return the addresses of the masters' API."""
        endpoints = self.objects.get(("EndpointSlice", *API_SERVICE))
        return endpoints if isinstance(endpoints, EndpointSlice) else None

    def policies(self) -> list[NetworkPolicy]:
        """Return the network policies that select a pod of this node."""
        return [obj for obj in self.objects.values() if isinstance(obj, NetworkPolicy)]

    def peer_sets(self) -> list[PeerSet]:
        return [obj for obj in self.objects.values() if isinstance(obj, PeerSet)]

    def loaded_images(self) -> list[LoadedImage]:
        return [obj for obj in self.objects.values() if isinstance(obj, LoadedImage)]

    def trust_bundles(self) -> list[ClusterTrustBundle]:
        return [obj for obj in self.objects.values() if isinstance(obj, ClusterTrustBundle)]

    def settings(self) -> ClusterSettings:
        """Return the settings of the whole cluster; all defaults when nothing is set."""
        settings = self.objects.get(("ClusterSettings", "", NAME))
        return settings if isinstance(settings, ClusterSettings) else DEFAULTS

    def node(self, name: str) -> Node | None:
        node = self.objects.get(("Node", "", name))
        return node if isinstance(node, Node) else None

    def namespace_uid(self, name: str) -> str:
        """Return the uid of a namespace that has a pod here; empty for any other, and under older masters."""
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

    # -- the disk -----------------------------------------------------------------------------------------

    def dump(self) -> bytes:
        """Encode the assignments for the disk, without Secrets that only serve to pull images: credentials of
        registries are never left on the node's disk."""
        pods = list(self.pods().values())
        saved = {name: obj for name, obj in self.objects.items() if not _only_for_pulls(obj, pods)}
        objects = [{"kind": name[0], "data": codec.encode(obj)} for name, obj in saved.items()]
        return msgspec.msgpack.encode({"format": 1, "revision": self.revision, "objects": objects})


def _only_for_pulls(obj: Object, pods: Iterable[Pod]) -> bool:
    """Return whether an object is a Secret that only serves to pull images. A pod may use such a Secret as any other:
    then its volumes and variables need it after a restart."""
    if not isinstance(obj, Secret) or obj.type not in PULL_SECRETS:
        return False
    name = obj.metadata.name
    return not any(name in _secrets_inside(pod) for pod in pods if pod.metadata.namespace == obj.metadata.namespace)


def _secrets_inside(pod: Pod) -> set[str | None]:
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
    """Read what ``dump`` wrote. Raises CorruptState."""
    try:
        saved = msgspec.msgpack.decode(data)
        if saved.get("format") != 1:
            raise CorruptState(f"the saved assignments have format {saved.get('format')!r}, this version reads 1")
        return Assignments().accept({**saved, "full": True})
    except (msgspec.DecodeError, AttributeError, KeyError, TypeError, Orchestr8Error) as error:
        raise CorruptState(f"the saved assignments cannot be read: {error}") from error


class AssignmentStore:
    """Holds the assignments that were accepted last, and keeps them on the disk for a start without any master."""

    def __init__(self, host: Host, assignments: Assignments) -> None:
        self._assignments = assignments
        self._host = host
        self._unsaved = Wakeup()

    @classmethod
    async def open(cls, host: Host) -> Self:
        """Start with what was saved last, or with nothing when that cannot be read."""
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

    def accept(self, message: Mapping[str, Any]) -> bool:
        """Take in a message of a master. Return whether a new set is complete, and not parts of it still to come."""
        self._assignments = self._assignments.accept(message)
        for (kind, namespace, name), why in self._assignments.undecodable.items():
            get_logger().error(
                "this version does not understand an object; it goes on with what it knew of it",
                object=f"{kind} {namespace}/{name}",
                why=why,
            )
        if self._assignments.pending is None:
            self._unsaved.set()
        return self._assignments.pending is None

    def use_static(self, pods: Mapping[str, Pod]) -> None:
        self._assignments = msgspec.structs.replace(self._assignments, static=pods)

    def remember_end(self, pod: PodName, status: PodStatus) -> None:
        """Keep how a pod has ended: a restart must not start it again, though no master may know of it yet."""
        self._assignments = self._assignments.with_status(pod, status)
        self._unsaved.set()

    async def save_changes(self) -> None:
        """Write the assignments to the disk after each change, for ever."""
        while True:
            await self._unsaved.wait()
            try:
                generation = self._assignments.settings().spec.security.encryption_key_generation or FIRST
                await self._host.save_encrypted(ASSIGNMENTS_FILE, self._assignments.dump(), generation)
            except VolumeFailed as error:
                get_logger().error("the assignments cannot be saved; a restart would need a master", why=error.message)
                self._unsaved.set()
                await trio.sleep(_SAVE_AGAIN_SECONDS)
            await trio.sleep(_SAVE_SECONDS)
