"""Decide what belongs to an application, and what it shares with others. Pure.

Every object has at most one owner: an application, a database, or a workload that is outside both. Labels name the
owner. An owner also *uses* what its specs refer to, and it uses a database if it refers to that database's Secret.
An object is shared if another owner has or uses it. Restore points, rewinds, copies, backups, health, export and
deletion all take their objects from here, so that they agree.
"""

from __future__ import annotations

import re
from collections import defaultdict
from collections.abc import Collection, Iterable, Iterator, Mapping
from typing import NamedTuple

from orchestr8.api.operation import CLAIM
from orchestr8.applications.databases.objects import DATABASE_LABEL
from orchestr8.applications.followers import FOLLOWS
from orchestr8.applications.names import PROJECT_LABEL, object_name
from orchestr8.applications.objects import APPLICATION_LABEL, Document

APPLICATION, DATABASE = "app", "database"  # the other kinds of a Scope are those of workloads, in lower case
HIDDEN_PROJECT = "project"  # a Compose project is no application while a container has its name
WORKLOAD_KINDS = ("Deployment", "StatefulSet", "DaemonSet", "CronJob")
MEMBER_KINDS = (
    *("ServiceAccount", "Secret", "ConfigMap", CLAIM, "NetworkPolicy", "Service"),
    *(*WORKLOAD_KINDS, "HorizontalPodAutoscaler", "Ingress"),
)  # dependencies first
REFERRING_KINDS = (*WORKLOAD_KINDS, "Job", "HorizontalPodAutoscaler", "Ingress")
_REFERENCES = {
    **dict.fromkeys(("secretName", "secret", "secretRef", "secretKeyRef", "imagePullSecrets"), "Secret"),
    **dict.fromkeys(("configMap", "configMapRef", "configMapKeyRef"), "ConfigMap"),
    "claimName": CLAIM,
    "serviceAccountName": "ServiceAccount",
}
_ORDINAL = re.compile(r"\d+\Z")


class Ref(NamedTuple):
    """An object of the namespace."""

    kind: str
    name: str

    def __str__(self) -> str:
        return f"{'pvc' if self.kind == CLAIM else self.kind.lower()}/{self.name}"


class Scope(NamedTuple):
    """An owner of objects, such as app/shop, database/db or statefulset/kafka."""

    kind: str
    name: str

    def __str__(self) -> str:
        return f"{self.kind}/{self.name}"

    @property
    def is_plain(self) -> bool:
        """Return whether this is a workload outside any application or database."""
        return any(self.kind == each.lower() for each in WORKLOAD_KINDS)


class Outline(NamedTuple):
    """The facts about an object that decide where it belongs.

    ``claim_prefixes`` begin the names of a StatefulSet's claims, and an autoscaler ``scales`` a workload.
    """

    ref: Ref
    labels: Mapping[str, str]
    uses: frozenset[Ref] = frozenset()
    claim_prefixes: tuple[str, ...] = ()
    scales: Ref | None = None


class SharedPart(NamedTuple):
    """A database, or a single object, that other ``users`` need too. ``name`` is what the user types to confirm it."""

    name: str
    users: tuple[Scope, ...]


class Boundary(NamedTuple):
    """``own`` has what the scope owns, including claims that it no longer mounts.

    ``members`` has what the scope needs to run: its other objects, those of its ``databases``, and everything that they
    refer to, even if that is missing. ``shared`` has the members that others need too, and ``borrowed`` those that
    another application or workload owns.
    """

    scope: Scope
    own: frozenset[Ref]
    members: frozenset[Ref]
    databases: tuple[str, ...]
    shared: Mapping[Ref, SharedPart]
    borrowed: frozenset[Ref] = frozenset()

    @property
    def contents(self) -> frozenset[Ref]:
        """Return everything that the scope owns or needs, except for the objects of its neighbours."""
        return (self.own | self.members) - self.borrowed

    @property
    def claims(self) -> list[str]:
        return sorted(each.name for each in self.members if each.kind == CLAIM)

    @property
    def workloads(self) -> list[Ref]:
        """Return the scope's own workloads, without its databases and Jobs."""
        return sorted(each for each in self.own if each.kind in WORKLOAD_KINDS)


class Boundaries:
    """The boundaries within one namespace. Building them takes time in proportion to the number of objects."""

    def __init__(self, outlines: Iterable[Outline]) -> None:
        self._outlines = {each.ref: each for each in outlines}
        self._claims_by_prefix: dict[str, list[Ref]] = defaultdict(list)
        for ref in self._outlines:
            if ref.kind == CLAIM and _ORDINAL.search(ref.name):
                self._claims_by_prefix[_ORDINAL.sub("", ref.name)].append(ref)
        self._owned: dict[Scope, set[Ref]] = defaultdict(set)
        for ref in self._outlines:
            if (owner := self.owner_of(ref)) is not None:
                self._owned[owner].add(ref)
        self._members = {scope: self._find_members(scope) for scope in self._owned}
        self._users: dict[Ref, list[Scope]] = defaultdict(list)
        for scope, members in sorted(self._members.items()):
            # The Secret of a deleted application stays, but nobody is left to need it.
            if any(each.kind in (*WORKLOAD_KINDS, "Job") for each in self._owned[scope]):
                for ref in members:
                    self._users[ref].append(scope)

    @property
    def scopes(self) -> list[Scope]:
        return sorted(self._members)

    def after_writing(self, documents: Iterable[Document]) -> Boundaries:
        """Return the boundaries as they will be once these objects are stored."""
        return Boundaries([*self._outlines.values(), *map(outline_of, documents)])

    def of(self, scope: Scope) -> Boundary:
        """Return the boundary, which is empty if the scope has no objects."""
        members = self._members.get(scope, frozenset())
        databases = self._databases_among(members) - {scope}
        shared = {}
        for ref in members:
            if others := tuple(each for each in self.users_of(ref) if each != scope and each not in databases):
                owner = self.owner_of(ref)
                part = next((each for each in self.users_of(ref) if each in databases), owner)
                shared[ref] = SharedPart(str(part if part and part.kind == DATABASE else ref), others)
        names = tuple(sorted(each.name for each in databases))
        borrowed = frozenset(each for each in members if self.owner_of(each) not in (None, scope, *databases))
        return Boundary(scope, frozenset(self._owned.get(scope, ())), members, names, shared, borrowed)

    def users_of(self, ref: Ref) -> list[Scope]:
        """Return the scopes that have the object among their members."""
        return self._users.get(ref, [])

    def referrers(self, ref: Ref) -> list[Ref]:
        """Return the objects whose specs refer to this one."""
        prefix = _ORDINAL.sub("", ref.name) if ref.kind == CLAIM else None
        return [each.ref for each in self._outlines.values() if ref in each.uses or prefix in each.claim_prefixes]

    def other_users(self, ref: Ref, scope: Scope | None) -> list[Scope]:
        """Return the users of the object other than ``scope``, including Jobs and Ingresses without an owner."""
        owners = {self.owner_of(each) or Scope(each.kind.lower(), each.name) for each in self.referrers(ref)}
        return sorted(each for each in owners.union(self.users_of(ref)) if each != scope)

    def owner_of(self, ref: Ref) -> Scope | None:
        """Return None if the object is missing, or is neither labelled nor a workload."""
        if (outline := self._outlines.get(ref)) is None:
            return None
        labels = outline.labels
        if DATABASE_LABEL in labels:
            return Scope(DATABASE, labels[DATABASE_LABEL])
        followed = self._outlines.get(Ref("Deployment", labels.get(FOLLOWS, "")))
        if followed is not None and FOLLOWS not in followed.labels:
            return self.owner_of(followed.ref)
        if name := application_of(labels):
            container = self._outlines.get(Ref("Deployment", name))
            is_hidden = PROJECT_LABEL in labels and container and container.labels.get(APPLICATION_LABEL) == name
            return Scope(HIDDEN_PROJECT if is_hidden else APPLICATION, name)
        if outline.scales is not None and outline.scales.kind in WORKLOAD_KINDS:
            return self.owner_of(outline.scales)
        return Scope(ref.kind.lower(), ref.name) if ref.kind in WORKLOAD_KINDS else None

    def with_databases(self, refs: Collection[Ref]) -> frozenset[Ref]:
        """Return the objects, and those of the databases whose Secrets are among them."""
        return frozenset(refs).union(*map(self._needed_by, self._databases_among(refs)))

    def _find_members(self, scope: Scope) -> frozenset[Ref]:
        return self.with_databases(self._needed_by(scope))

    def _needed_by(self, scope: Scope) -> set[Ref]:
        outlines = [self._outlines[each] for each in self._owned.get(scope, ()) if each.kind != CLAIM]
        claims = (self._claims_by_prefix.get(prefix, ()) for each in outlines for prefix in each.claim_prefixes)
        return {each.ref for each in outlines}.union(*(each.uses for each in outlines), *claims)

    def _databases_among(self, refs: Iterable[Ref]) -> set[Scope]:
        """The server has the name of its Secret, so it is found even if the Secret is missing or may not be read."""
        names = (each.name for each in refs if each.kind == "Secret")
        owners = (self.owner_of(Ref(kind, name)) for name in names for kind in ("Secret", "Deployment"))
        return {each for each in owners if each is not None and each.kind == DATABASE}


def outline_of(document: Document) -> Outline:
    kind, metadata = document["kind"], document["metadata"]
    outline = Outline(Ref(kind, metadata["name"]), metadata.get("labels") or {})
    if kind not in REFERRING_KINDS:
        return outline
    spec = document.get("spec") or {}
    target = spec.get("scaleTargetRef")
    return outline._replace(
        uses=frozenset(referenced_names(spec)),
        claim_prefixes=tuple(
            f"{each['metadata'].get('name')}-{metadata['name']}-" for each in spec.get("volumeClaimTemplates", ())
        ),
        scales=Ref(target["kind"], target["name"]) if target else None,
    )


def application_of(labels: Mapping[str, str]) -> str:
    """Return the application's name, or "". A database belongs to none, because several can use it."""
    if DATABASE_LABEL in labels:
        return ""
    if project := labels.get(PROJECT_LABEL):
        return object_name(project)
    return labels.get(APPLICATION_LABEL) or labels.get(FOLLOWS, "")


def referenced_names(value: object, field: str = "") -> Iterator[Ref]:
    """Yield each object that a spec refers to."""
    if isinstance(value, dict):
        for key, each in value.items():
            yield from referenced_names(each, field if key == "name" else key)
    elif isinstance(value, list):
        for each in value:
            yield from referenced_names(each, field)
    elif field in _REFERENCES:
        yield Ref(_REFERENCES[field], str(value))
