"""Group services into pods. Services that share a network, PID or IPC namespace must be containers of one pod. Pure."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass

from orchestr8.compose.objects import Notes, Object
from orchestr8.compose.project import Project, shared_namespaces


@dataclass(frozen=True, slots=True)
class PodGroup:
    """The services of one pod, in dependency order. The first one is its owner, which names the workload.

    ``depends_on`` lists the dependencies on services in other pods.
    """

    members: tuple[str, ...]
    depends_on: list[tuple[str, Object]]

    @property
    def owner(self) -> str:
        return self.members[0]


def pod_groups(project: Project, notes: Notes) -> dict[str, PodGroup]:
    """Return the pods by owner, in dependency order."""
    joined = {name: {name} for name in project.services}
    for name, service in project.services.items():
        for other in shared_namespaces(service).values():
            both = joined[name] | joined.get(other, set())
            joined |= dict.fromkeys(both, both)
    members = {name: tuple(each for each in project.services if each in joined[name]) for name in project.services}
    groups = {each[0]: PodGroup(each, []) for each in members.values()}
    owners = {name: each[0] for name, each in members.items()}
    # The owners' own dependencies come first, because they cannot form a cycle.
    for name in sorted(project.services, key=lambda name: name not in groups):
        for other, dependency in project.services[name]["depends_on"].items():
            if other not in owners or owners[other] == owners[name]:
                continue
            if owners[name] in _in_order([owners[other]], groups, owners):
                why = f"{name} starts with {owners[name]}, whose pod it shares, and {other} waits for that pod"
                notes.ignore(f"services.{name}.depends_on.{other}", why)
            else:
                groups[owners[name]].depends_on.append((other, dependency))
    return {owner: groups[owner] for owner in _in_order(list(groups), groups, owners)}


def _in_order(wanted: list[str], groups: Mapping[str, PodGroup], owners: Mapping[str, str]) -> list[str]:
    """Return the wanted pods, each after all the pods that it depends on."""
    done: dict[str, None] = {}
    stack = wanted[::-1]
    while stack:
        needed = [owners[other] for other, _ in groups[stack[-1]].depends_on if owners[other] not in done]
        if needed:
            stack += needed
        else:
            done[stack.pop()] = None
    return list(done)
