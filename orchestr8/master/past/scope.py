"""Decide what a rewind may touch: its target's boundary, without the shared parts that were not confirmed. Pure."""

from __future__ import annotations

from collections.abc import Collection, Iterable
from shlex import quote
from typing import NamedTuple

from orchestr8.api.operation import CLAIM
from orchestr8.api.validation import syntax
from orchestr8.applications.boundary import APPLICATION, DATABASE, Boundaries, Ref, Scope, SharedPart
from orchestr8.applications.followers import FOLLOWS
from orchestr8.errors import BadRequest
from orchestr8.master.state.application_members import ApplicationMembers
from orchestr8.master.state.boundaries import boundaries_in
from orchestr8.master.storage.restore_points.claims import claims_of_point
from orchestr8.master.storage.restore_points.notes import WORKLOAD_TYPES, Workload
from orchestr8.store.view import View

_SHORT_KINDS = {"db": DATABASE, "cm": "configmap", "sa": "serviceaccount", CLAIM.lower(): "pvc"}


class RewindSubject(NamedTuple):
    """``target`` is what the user has named, and ``scope`` owns it.

    ``workloads`` are those of the scope that have revisions of their own, starting with the named or the main one.
    """

    namespace: str
    target: Scope
    scope: Scope
    workloads: list[Workload]

    @property
    def arguments(self) -> str:
        kind = "deployment" if self.target.kind == DATABASE else self.target.kind
        return f"{quote(kind)}/{quote(self.target.name)} -n {self.namespace}"

    @property
    def named(self) -> list[Workload]:
        """Return the workloads whose templates a rollback without data changes."""
        return self.workloads if self.target.kind == APPLICATION else self.workloads[:1]


def parse_target(text: str) -> Scope:
    kind, _, name = text.partition("/")
    if syntax.subdomain(name) or not (kind in (APPLICATION, DATABASE) or f"{kind}s" in WORKLOAD_TYPES):
        raise BadRequest(f"{text[:80]!r} must be app/NAME, deployment/NAME, statefulset/NAME or daemonset/NAME")
    return Scope(kind, name)


def find_subject(view: View, namespace: str, target: Scope) -> RewindSubject:
    """Return the subject, which has no workloads if it was deleted."""
    boundaries = boundaries_in(view, namespace)
    if target.kind == APPLICATION:
        members = ApplicationMembers(view, namespace, target.name).workloads
        return RewindSubject(namespace, target, target, [each for each in members if isinstance(each, Workload)])
    named = view.get(WORKLOAD_TYPES.get(f"{target.kind}s", WORKLOAD_TYPES["deployments"]), namespace, target.name)
    scope = (boundaries.owner_of(Ref(named.kind, target.name)) if named else None) or target
    if named is None or (target.kind == DATABASE and scope != target):
        return RewindSubject(namespace, target, target, [])
    refs = (each for each in boundaries.of(scope).workloads if each != (named.kind, target.name))
    others = (view.stored(each.kind, namespace, each.name) for each in refs)
    siblings = (each.obj for each in others if each and FOLLOWS not in each.obj.metadata.labels)
    return RewindSubject(namespace, target, scope, [named, *(each for each in siblings if isinstance(each, Workload))])


class SharedParts:
    """The parts that go back only if the user includes them.

    Others use these parts now. A workload outside any application also needs a confirmation for each claim that it does
    not mount: ``others`` has the claims that might hold its database.
    """

    def __init__(
        self, view: View, subject: RewindSubject, versions: Collection[Boundaries], include: Iterable[str] = ()
    ) -> None:
        scope, now = subject.scope, boundaries_in(view, subject.namespace)
        members = {ref for each in versions for ref in each.of(scope).members}
        covered = claims_of_point(view, subject.namespace, scope) if scope.is_plain else ()
        self.others = {Ref(CLAIM, each) for each in covered} - members
        groups = {str(ref): {ref} for ref in members | self.others}
        own = {scope}
        for version in versions:
            for database in (Scope(DATABASE, each) for each in version.of(scope).databases):
                own.add(database)
                refs = version.of(database).members
                groups.setdefault(str(database), set()).update(refs)
                groups = {name: each for name, each in groups.items() if name not in map(str, refs)}
        self.included = {_with_full_kind(each) for each in include}
        if unknown := sorted(self.included - groups.keys()):
            raise BadRequest(f"include: {scope} does not use {unknown[0]}. To see what it shares, add --dry-run")
        self._parts: dict[Ref, SharedPart] = {}
        for name, group in groups.items() if scope.kind != DATABASE else ():
            users = tuple(sorted({user for ref in group for user in now.users_of(ref)} - own))
            is_unmounted = scope.is_plain and (name.startswith(f"{DATABASE}/") or group <= self.others)
            if users or is_unmounted:
                self._parts |= dict.fromkeys(group, SharedPart(name, users))

    def part_of(self, ref: Ref) -> SharedPart | None:
        return self._parts.get(ref)

    def is_left_alone(self, ref: Ref) -> bool:
        return (part := self._parts.get(ref)) is not None and part.name not in self.included


def _with_full_kind(name: str) -> str:
    kind, _, rest = name.partition("/")
    return f"{_SHORT_KINDS.get(kind, kind)}/{rest}"
