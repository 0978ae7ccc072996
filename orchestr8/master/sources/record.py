"""The stored form of a git source and its sync status, and validation of user input. Pure.

Each source is JSON in a ConfigMap in kube-system. Only administrators may write there, which matters because the record
names the user whose permissions the leader uses. A dedicated kind would have needed a feature level. Masters of
different versions read the record, so add fields but never change existing ones.
"""

from __future__ import annotations

import datetime as dt
import re
from collections.abc import Iterator
from typing import Annotated
from urllib.parse import urlsplit

import msgspec

from orchestr8 import limits
from orchestr8.api.core.configuration import ConfigMap
from orchestr8.api.encoding import codec
from orchestr8.api.meta import ObjectMeta
from orchestr8.errors import BadRequest
from orchestr8.master.state.record_keys import SOURCE_PREFIX
from orchestr8.store.command import ABSENT, Compare, Key, Put, Txn
from orchestr8.store.view import View

TOPIC = Key("ConfigMap", "kube-system", "")
_FIELD = "source.json"
_NAME = re.compile(r"[a-z0-9]([a-z0-9-]{0,38}[a-z0-9])?")
_CAUSE_CHARS = 1_500
_HOST = r"(?:[A-Za-z0-9][A-Za-z0-9.-]*|\[[0-9A-Fa-f:]+\])"
_USER = r"[A-Za-z0-9_][A-Za-z0-9._-]*@"
_PATH = r"[A-Za-z0-9_~/.][A-Za-z0-9._~/+%@-]*"
_URL = re.compile(rf"(?:https?://|ssh://(?:{_USER})?){_HOST}(?::[0-9]{{1,5}})?/{_PATH}|{_USER}{_HOST}:{_PATH}")
_SCHEME, _SHORT_PATH = re.compile(r"\w+://"), re.compile(rf":{_PATH}$")
_PORTS = {"http": 80, "https": 443, "ssh": 22}
_BRANCH = re.compile(r"(?!.*(?:\.\.|//|/\.))\w[\w./+@#-]*(?<![./])")
Text = Annotated[str, msgspec.Meta(max_length=512)]


class SourceFailure(Exception):
    """A failed sync, with its cause and the suggested fix."""

    def __init__(self, cause: str, remedy: str) -> None:
        super().__init__(cause)
        self.cause = cause[:_CAUSE_CHARS]  # may quote repository content, and is stored
        self.remedy = remedy


class SourceSpec(msgspec.Struct, frozen=True, kw_only=True, rename="camel"):
    """The repository and files to fetch.

    An empty ``branch`` means the default branch. ``secret`` is in the source's namespace.
    """

    url: Text
    branch: Text = ""
    path: Text = ""
    every_seconds: Annotated[int, msgspec.Meta(ge=limits.SOURCE_EVERY_SECONDS_MIN, le=limits.SECONDS_MAX)] = 60
    secret: Text = ""

    @property
    def is_ssh(self) -> bool:
        return not self.url.startswith(("http://", "https://"))

    @property
    def server(self) -> tuple[str, int]:
        """Return the host and port. Raises ValueError."""
        parts = urlsplit(self.url if _SCHEME.match(self.url) else "ssh://" + _SHORT_PATH.sub("", self.url))
        if parts.port == 0:
            raise ValueError("port 0")
        return parts.hostname or "", parts.port or _PORTS[parts.scheme]


class Owner(msgspec.Struct, frozen=True):
    """The user who added a source, and when."""

    user: str
    groups: tuple[str, ...]
    uid: str
    since: dt.datetime


class AppliedObject(msgspec.Struct, frozen=True, order=True, rename="camel"):
    """An object that the source has applied or is about to apply."""

    api_version: str
    kind: str
    namespace: str
    name: str


class Drift(msgspec.Struct, frozen=True):
    """A change made outside git, which the source reverted ``at`` the given time."""

    kind: str
    namespace: str
    name: str
    change: str
    at: dt.datetime


class SourceStatus(msgspec.Struct, frozen=True, kw_only=True, rename="camel"):
    """The result of the last sync. It is written only when it changes, so it has no "last checked" time.

    ``commit`` is the last commit that was applied in full. ``answered`` counts the sync requests that were handled.
    ``stopped`` means that the owner's access was revoked.
    """

    commit: str = ""
    subject: str = ""
    applied_at: dt.datetime | None = None
    error: str = ""
    remedy: str = ""
    failing_since: dt.datetime | None = None
    drift: tuple[Drift, ...] = ()
    objects: tuple[AppliedObject, ...] = ()
    answered: int = 0
    stopped: bool = False


class Source(msgspec.Struct, frozen=True, kw_only=True, rename="camel"):
    """A git source. ``id`` changes when the source is replaced. ``requested`` counts sync requests."""

    namespace: str
    name: str
    id: str
    spec: SourceSpec
    owner: Owner
    webhook_digest: str
    requested: int = 0
    status: SourceStatus = SourceStatus()

    @property
    def key(self) -> Key:
        return key_of(self.namespace, self.name)

    @property
    def full_name(self) -> str:
        return f"{self.namespace}/{self.name}"


def checked(name: str, spec: SourceSpec) -> SourceSpec:
    """Validate the spec and normalise its path. Raises BadRequest for values that git could misinterpret."""
    if not _NAME.fullmatch(name):
        raise BadRequest(f"name {name[:80]!r}: must be at most 40 lower-case letters, digits and hyphens")
    if re.match(r"https?://[^/]*@|ssh://[^/@]*:[^/@]*@", spec.url):
        raise BadRequest(
            "url: must not contain a username or password, which other users could read: put them in a Secret"
        )
    if not _URL.fullmatch(spec.url):
        raise BadRequest(f"url {spec.url[:80]!r}: must be https://HOST/PATH, ssh://USER@HOST/PATH or USER@HOST:PATH")
    try:
        _ = spec.server
    except ValueError as error:
        raise BadRequest(f"url {spec.url[:80]!r}: invalid host or port") from error
    if spec.branch and not _BRANCH.fullmatch(spec.branch):
        raise BadRequest(f"branch {spec.branch[:80]!r}: must be a branch name, such as main")
    parts = [part for part in spec.path.split("/") if part not in ("", ".")]
    if ".." in parts or not spec.path.isprintable():
        raise BadRequest(f"path {spec.path[:80]!r}: must be a directory or file inside the repository, such as k8s")
    if spec.secret and (not re.fullmatch(r"[a-z0-9][a-z0-9.-]*", spec.secret) or spec.url.startswith("http://")):
        raise BadRequest(
            "secret: must be the name of a Secret, and requires an https or ssh URL, because http would expose it"
        )
    if spec.is_ssh and not spec.secret:
        raise BadRequest("secret: ssh needs a Secret with the keys ssh-privatekey and known_hosts")
    return msgspec.structs.replace(spec, path="/".join(parts))


def key_of(namespace: str, name: str) -> Key:
    return TOPIC._replace(name=f"{SOURCE_PREFIX}{namespace}.{name}")


def read(view: View, key: Key) -> Source | None:
    """Return a source, or None if its record is missing, corrupt or was copied from another name."""
    config_map = view.get(ConfigMap, key.namespace, key.name)
    try:
        source = msgspec.json.decode(config_map.data.get(_FIELD, "") if config_map else "", type=Source)
        checked(source.name, source.spec)
    except (msgspec.MsgspecError, BadRequest):
        return None
    return source if source.key == key else None


def all_sources(view: View) -> tuple[Source, ...]:
    return view.derived(frozenset({TOPIC.kind}), _read_all)


def _read_all(view: View) -> tuple[Source, ...]:
    return tuple(filter(None, (read(view, key) for key in _keys(view))))


def _keys(view: View) -> Iterator[Key]:
    return (each.key for each in view.stored_list(TOPIC.kind, TOPIC.namespace) if each.name.startswith(SOURCE_PREFIX))


def write(view: View, source: Source, uid: str) -> Txn:
    """Return a transaction that stores ``source`` if its record has not changed since ``view``."""
    key, stored = source.key, view.stored(*source.key)
    new = ObjectMeta(name=key.name, namespace=key.namespace, uid=uid, creation_timestamp=source.owner.since)
    record = ConfigMap(
        metadata=stored.obj.metadata if stored else new, data={_FIELD: msgspec.json.encode(source).decode()}
    )
    return Txn(uid, (Compare(key, stored.revision if stored else ABSENT),), (Put(key, codec.encode(record)),))
