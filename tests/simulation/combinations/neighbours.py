"""The invariant that an action on one application changes nothing of another.

An application or database is *untouched* until a step that may change it starts. Until then it keeps its objects, its
processes, its data and its restore points. Objects are attributed by their names, so that the check does not depend on
the boundary that it tests.
"""

from __future__ import annotations

import json
from collections import defaultdict
from collections.abc import Callable, Iterable
from typing import Any

from orchestr8.api.application import STORED_KIND as APPLICATION_KIND
from orchestr8.applications.boundary import MEMBER_KINDS
from orchestr8.rpc.methods.volumes import SCOPE
from tests.simulation.combinations import sites
from tests.simulation.combinations.programs import BLOG, DATABASES, Programs
from tests.simulation.combinations.sites import NAMESPACE, Site
from tests.simulation.procedures.harness import SimulatedCluster

APPLICATIONS = ("shop", "wiki", BLOG)
HOSTS = "hosts"  # an action on a host may restart any pod
EVERYTHING = (*APPLICATIONS, *DATABASES, HOSTS)
_COPIED_KINDS = ("Deployment", "Service", "Secret", "PersistentVolumeClaim")


def owner_of(name: str) -> str:
    """Return the application or database that an object is named after."""
    return name.partition("-")[0]


class Neighbours:
    """``report`` receives the kind and the details of each violation."""

    def __init__(self, cluster: SimulatedCluster, programs: Programs, report: Callable[[str, str], None]) -> None:
        self._cluster, self._programs, self._report = cluster, programs, report
        self._untouched: dict[str, dict[str, dict[str, Any]]] = {}
        self._data: dict[str, set[str]] = {}
        self._are_hosts_untouched = True

    def watch(self, names: Iterable[str]) -> None:
        for name in names:
            self._untouched[name], self._data[name] = self._describe(name), set()

    def touch(self, *names: str) -> None:
        """Check for the last time what is about to be changed."""
        self.check()
        self._are_hosts_untouched &= HOSTS not in names
        for name in names:
            self._untouched.pop(name, None)

    def must_answer(self, site: Site) -> bool:
        """Return whether nothing has happened that could excuse a failed request to the site."""
        is_untouched = site.namespace == NAMESPACE and {site.app, site.database} <= self._untouched.keys()
        return is_untouched and self._are_hosts_untouched

    def check(self) -> None:
        for name, before in self._untouched.items():
            for part, now in self._describe(name).items():
                changed = sorted(key for key in {*before[part], *now} if before[part].get(key) != now.get(key))
                if changed and (part != "processes" or self._are_hosts_untouched):
                    key = changed[0]
                    self._report(f"changed a neighbour: {part}", f"{key}: {before[part].get(key)} -> {now.get(key)}")
            self._check_data(name)

    def check_copies(self) -> None:
        """A preview or rehearsal has one application and its database. Its namespace is named after the original."""
        copied = defaultdict(set)
        for each in (each for kind in _COPIED_KINDS for each in self._cluster.view.stored_list(kind)):
            copied[each.namespace].add(owner_of(each.name))
        for namespace, names in copied.items():
            is_mixed = len(names & {*APPLICATIONS}) > 1 or len(names & {*DATABASES}) > 1
            if is_mixed and namespace.startswith(f"{NAMESPACE}-"):
                self._report("copied a neighbour", f"{namespace} has {', '.join(sorted(names))}")

    def _check_data(self, name: str) -> None:
        """Writes only add lines. The applications' migrations may drop columns."""
        lines = {each for each in sites.read_store(self._cluster, NAMESPACE, name) if not each.startswith("column ")}
        if lost := self._data[name] - lines:
            self._report("changed a neighbour: data", f"{name} has lost {len(lost)} lines, such as {min(lost)}")
        self._data[name] = lines

    def _describe(self, name: str) -> dict[str, dict[str, Any]]:
        def is_own(candidate: str) -> bool:
            """A timer creates the objects of a trial restore."""
            return owner_of(candidate) == name and "-trial" not in candidate

        view = self._cluster.view
        stored = (each for kind in (*MEMBER_KINDS, APPLICATION_KIND) for each in view.stored_list(kind, NAMESPACE))
        running = (each for each in self._programs.listeners() if each.namespace == NAMESPACE)
        pods = {each.metadata.uid: each.metadata.name for each in self._cluster.pods() if is_own(each.metadata.name)}
        return {
            "objects": {f"{e.kind}/{e.name}": _without_status(e.json) for e in stored if is_own(e.name)},
            "processes": {pods[e.sandbox.pod_uid]: e.started_at for e in running if e.sandbox.pod_uid in pods},
            "restore points": self._restore_points(name),
        }

    def _restore_points(self, name: str) -> dict[str, str]:
        """A volume keeps only so many points, so a neighbour must not add any to it, unless that is its database."""
        volume = sites.volume_of(self._cluster, NAMESPACE, name)
        own = volume.metadata.name if volume is not None and name not in DATABASES else ""
        disks = (each.host.volumes.disks for each in self._cluster.world.workers.values())
        points = (info for each in disks for info, _ in each.taken.values() if SCOPE in info.note)
        return {
            f"{each.id} of {each.note[SCOPE]}, {'own' if each.volume == own else 'database'}": "exists"
            for each in points
            if each.volume == own or each.note[SCOPE].partition("/")[2] == name
        }


def _without_status(text: bytes) -> dict[str, Any]:
    document = json.loads(text)
    document.pop("status", None)
    for key in ("resourceVersion", "managedFields"):
        document["metadata"].pop(key, None)
    return document
