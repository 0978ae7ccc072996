"""The stored form of a git source and its sync status. Pure.

Each source is JSON in a ConfigMap in kube-system. Only administrators may write there, which matters because the record
names the user whose permissions the leader uses. During an upgrade, masters of two versions read the record, so add
fields but never change existing ones.
"""

from __future__ import annotations

import datetime as dt
import functools
import re
from collections.abc import Callable, Iterator

import msgspec

from orchestr8 import limits
from orchestr8.api.core.configuration import ConfigMap
from orchestr8.api.encoding import codec
from orchestr8.api.meta import ObjectMeta, OwnerReference
from orchestr8.api.operation import RUNNING
from orchestr8.errors import BadRequest
from orchestr8.master.access.owners import Owner
from orchestr8.master.sources.render.messages import Skipped
from orchestr8.master.sources.spec import SourceSpec, checked_spec
from orchestr8.master.state.record_keys import SOURCE_PREFIX
from orchestr8.store.command import ABSENT, Compare, Key, Put, Txn
from orchestr8.store.view import View

TOPIC = Key("ConfigMap", "kube-system", "")
ADD_AGAIN = "orchestr8 source add --help  # add the source again with --replace"
DEPLOY_AGAIN = "orchestr8 deploy --help  # deploy again, with the correct URL, --branch and --secret"
UNKNOWN_COMMIT = "unknown"
_FIELD = "source.v3.json"
_CAUSE_CHARS = 1_500
_OBJECT_ERRORS = re.compile(r"commit [0-9a-f]{7}: ")  # how a sync introduces the errors of individual objects


class SourceFailure(Exception):
    """A failed sync, with its cause and the suggested fix."""

    def __init__(self, cause: str, remedy: str) -> None:
        super().__init__(cause)
        self.cause = cause[:_CAUSE_CHARS]  # may quote repository content, and is stored
        self.remedy = remedy


def application_remedy(remedy: str) -> str:
    """Return the remedy for a source that `deploy` has added."""
    return DEPLOY_AGAIN if remedy.startswith("orchestr8 source add") else remedy


class AppliedObject(msgspec.Struct, frozen=True, order=True, rename="camel"):
    """An object that the source has applied or is about to apply."""

    api_version: str
    kind: str
    namespace: str
    name: str


class JobRun(msgspec.Struct, frozen=True, order=True):
    """A Job that must not run again while its manifest has this digest, even if the Job no longer exists."""

    namespace: str
    name: str
    digest: str


class Drift(msgspec.Struct, frozen=True):
    """A change made outside git, which the source reverted ``at`` the given time."""

    kind: str
    namespace: str
    name: str
    change: str
    at: dt.datetime


class PendingDeletion(msgspec.Struct, frozen=True, rename="camel"):
    """An object that was removed from git, and the pod or workload that still needs it."""

    kind: str
    namespace: str
    name: str
    used_by: str


class SourceStatus(msgspec.Struct, frozen=True, kw_only=True, rename="camel"):
    """The result of the last sync. It is written only when it changes, so it has no "last checked" time.

    ``commit`` is the last commit that was applied in full, apart from kinds that the cluster does not have.
    ``answered`` counts the sync requests that were handled. ``stopped`` means that the owner's access was revoked.
    ``sealed_error`` has the details of an error that may quote decrypted values (sealed_errors.py).
    """

    commit: str = ""
    subject: str = ""
    tag: str = ""
    applied_at: dt.datetime | None = None
    error: str = ""
    remedy: str = ""
    sealed_error: bytes = b""
    failing_since: dt.datetime | None = None
    drift: tuple[Drift, ...] = ()
    objects: tuple[AppliedObject, ...] = ()
    pending_deletions: tuple[PendingDeletion, ...] = ()
    jobs: tuple[JobRun, ...] = ()
    skipped: tuple[Skipped, ...] = ()
    tools: tuple[str, ...] = ()
    answered: int = 0
    stopped: bool = False


class CommitRelease(msgspec.Struct, frozen=True, kw_only=True, rename="camel"):
    """A release that a source has started. Its log is in the ``operation``, which expires sooner than this record.

    - ``commit``: the branch's newest one. If that was held back (holds.py), ``kept`` is the version that stayed: its
      commit, or "unknown".
    - ``changed_nothing``: it has not got beyond its build, checks and rehearsal.
    - ``workloads``: the version of each workload of a project after a success.
    """

    commit: str
    subject: str = ""
    operation: str
    generation: int
    phase: str = RUNNING
    message: str = ""
    image: str = ""
    project_images: tuple[str, ...] = ()  # only in ``FollowedApplication.released``
    workloads: tuple[str, ...] = ()
    kept: str = ""
    is_repeat: bool = False
    changed_nothing: bool = False
    started_at: dt.datetime
    finished_at: dt.datetime | None = None

    @property
    def built_commit(self) -> str:
        """Return the commit that the release was to run, or "" if it is unknown."""
        return "" if self.kept == UNKNOWN_COMMIT else self.kept or self.commit


class BranchPreview(msgspec.Struct, frozen=True, kw_only=True, rename="camel"):
    """The copy of the application for one branch, and its last operation (master/clones/previews.py)."""

    branch: str
    namespace: str
    phase: str
    host: str = ""
    has_copy: bool = False
    commit: str = ""
    generation: int = 0
    operation: str = ""
    message: str = ""


class FollowedApplication(msgspec.Struct, frozen=True, kw_only=True, rename="camel"):
    """The state of a source that releases its commits instead of applying manifests. The application has its name.

    - ``options``: an encrypted FollowRequest.
    - ``has_new_options``: no release with these options has succeeded yet, so the Deployment does not have them.
      ``has_new_build`` means that they change how a commit is built. Until then, ``released_options`` has those of
      the last success, on which other users build.
    - ``generation``: counts the requests to release the newest commit again. ``options_generation`` set the options.
    - ``paused_generation``: set by a rewind. No commit is released until the user asks for one.
    - ``releases``: newest first. ``released`` is the last one that succeeded with the branch's newest commit.
    - ``branches``: the commit of each branch that gets a preview. ``excess_branches`` counts those over the limit.
    """

    options: str
    has_new_options: bool = True
    has_new_build: bool = False
    released_options: str = ""
    generation: int = 0
    options_generation: int = 0
    paused_generation: int | None = None
    releases: tuple[CommitRelease, ...] = ()
    released: CommitRelease | None = None
    branches: dict[str, str] = {}
    excess_branches: int = 0
    previews: tuple[BranchPreview, ...] = ()

    @property
    def is_paused(self) -> bool:
        return self.paused_generation == self.generation


class Source(msgspec.Struct, frozen=True, kw_only=True, rename="camel"):
    """A git source. ``id`` changes when the source is replaced. ``requested`` counts sync requests.

    ``is_url_approved`` means that an administrator has chosen the URL, which the present owner has kept.
    """

    namespace: str
    name: str
    id: str
    spec: SourceSpec
    owner: Owner
    webhook_digest: str
    requested: int = 0
    status: SourceStatus = SourceStatus()
    application: FollowedApplication | None = None
    is_url_approved: bool = False

    @property
    def key(self) -> Key:
        return key_of(self.namespace, self.name)

    @property
    def full_name(self) -> str:
        return f"{self.namespace}/{self.name}"


def without_error_details(source: Source) -> SourceStatus:
    """Return the status for a reader who may not list all of the source's objects. Their errors may describe them."""
    failed = _OBJECT_ERRORS.match(source.status.error)
    if failed is None:
        return source.status
    return msgspec.structs.replace(
        source.status,
        error=f"{failed[0]}the sync failed; the details are hidden because they may concern other namespaces",
        remedy=f"orchestr8 source list -n {source.namespace}  # as {source.owner.user} or an administrator",
    )


def outside_objects(source: Source) -> Iterator[AppliedObject]:
    """Yield the source's objects in other namespaces, and its cluster-scoped ones except for its own Namespace."""
    own = AppliedObject("v1", "Namespace", "", source.namespace)
    return (each for each in source.status.objects if each.namespace != source.namespace and each != own)


def key_of(namespace: str, name: str) -> Key:
    return TOPIC._replace(name=f"{SOURCE_PREFIX}{namespace}.{name}")


def read(view: View, key: Key) -> Source | None:
    """Return a source, or None if its namespace was deleted or its record is missing, corrupt or a copy."""
    config_map = view.get(ConfigMap, key.namespace, key.name)
    source = source_in(config_map) if config_map else None
    return source if config_map and source and _has_namespace(view, config_map, source) else None


def all_sources(view: View) -> tuple[Source, ...]:
    return view.derived(frozenset({TOPIC.kind, "Namespace"}), _read_all)


def write(view: View, source: Source, uid: str) -> Txn:
    """Return a transaction that stores ``source`` if its record has not changed since ``view``.

    The namespace must exist. It owns the record, so that the garbage collector deletes both together.
    """
    key, stored, namespace = source.key, view.stored(*source.key), view.stored("Namespace", "", source.namespace)
    assert namespace is not None
    owner = OwnerReference(api_version="v1", kind="Namespace", name=source.namespace, uid=namespace.obj.metadata.uid)
    new = ObjectMeta(name=key.name, namespace=key.namespace, uid=uid, creation_timestamp=source.owner.since)
    record = ConfigMap(
        metadata=msgspec.structs.replace(stored.obj.metadata if stored else new, owner_references=(owner,)),
        data={_FIELD: msgspec.json.encode(source).decode()},
    )
    return Txn(uid, (Compare(key, stored.revision if stored else ABSENT),), (Put(key, codec.encode(record)),))


def change_owner(view: View, key: Key, change: Callable[[Owner], Owner], uid: str) -> Txn | None:
    if (source := read(view, key)) is None or (owner := change(source.owner)) == source.owner:
        return None
    return write(view, msgspec.structs.replace(source, owner=owner), uid)


def is_record(key: Key) -> bool:
    return key[:2] == TOPIC[:2] and key.name.startswith(SOURCE_PREFIX)


def _read_all(view: View) -> tuple[Source, ...]:
    return tuple(filter(None, (read(view, key) for key in _keys(view))))


def _keys(view: View) -> Iterator[Key]:
    return (each.key for each in view.stored_list(TOPIC.kind, TOPIC.namespace) if each.name.startswith(SOURCE_PREFIX))


def source_in(config_map: ConfigMap) -> Source | None:
    source = _decode(next(iter(config_map.data.values()), ""))  # 0.3.0 also uses other keys
    return source if source is not None and source.key.name == config_map.metadata.name else None


@functools.lru_cache(maxsize=limits.SOURCES + 20)  # otherwise a change of any ConfigMap would decode every source
def _decode(text: str) -> Source | None:
    try:
        source = msgspec.json.decode(text, type=Source)
        checked_spec(source.name, source.spec)
    except (msgspec.MsgspecError, BadRequest):
        return None
    return source


def _has_namespace(view: View, config_map: ConfigMap, source: Source) -> bool:
    """Return whether the namespace to which the source was added still exists, and not just one with its name."""
    stored = view.stored("Namespace", "", source.namespace)
    if stored is None or (namespace := stored.obj.metadata).deletion_timestamp is not None:
        return False
    return any(owner.uid == namespace.uid for owner in config_map.metadata.owner_references)
