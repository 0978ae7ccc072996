"""Check the neighbours that an application calls, and name those that its copy lacks. Pure."""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator, Sequence
from shlex import quote

from orchestr8.api.encoding import codec
from orchestr8.api.network.service import Service
from orchestr8.applications.boundary import APPLICATION, WORKLOAD_KINDS, Ref, Scope
from orchestr8.applications.calls import called_scope, describe_unknown_call
from orchestr8.applications.clone_selection import selects
from orchestr8.applications.clone_variables import pod_labels, pod_template
from orchestr8.applications.objects import CALLED_KINDS, Document
from orchestr8.errors import NotFound
from orchestr8.master.operations.requested import OperationFailed
from orchestr8.master.state.application_members import find_application
from orchestr8.master.state.boundaries import boundaries_in
from orchestr8.store.view import View

_NAMED_MAX = 3
_WORD = re.compile(r"[a-z0-9-]+")


def check_calls(view: View, namespace: str, calls: Iterable[str]) -> None:
    """Raise OperationFailed for an unknown name. Applications that are applied together may have no workloads yet."""
    for call in calls:
        scope = called_scope(call)
        if scope is not None and scope.kind == APPLICATION and find_application(view, namespace, scope.name):
            continue
        if problem := describe_unknown_call(call, boundaries_in(view, namespace)):
            hint = f"deploy with the correct --calls for namespace {namespace}, or with --calls '' to clear the list"
            raise OperationFailed(f"--calls: {problem}", hint, NotFound.code)


def describe_missing_calls(view: View, source: str, copy: str, application: str, calls: Sequence[str]) -> str:
    """Return advice for a copy that fails, or "" if it lacks no neighbour that could be called.

    Nothing records the calls. The neighbours that the application's variables mention are the likely ones.
    """
    boundaries, workloads = boundaries_in(view, source), list(_workloads(view, source))
    lacking = [
        codec.to_builtins(each)
        for each in view.list(Service, source)
        if view.get(Service, copy, each.metadata.name) is None
    ]
    own, words, services = Scope(APPLICATION, application), set[str](), dict[Scope, set[str]]()
    for each in workloads:
        owner = boundaries.owner_of(Ref(each["kind"], each["metadata"]["name"]))
        if owner == own:
            words.update(_mentioned_words(each))
        elif owner is not None and owner.kind in CALLED_KINDS:
            for service in (it for it in lacking if selects(it, [pod_labels(each) or {}])):
                services.setdefault(owner, set()).add(service["metadata"]["name"])
    mentioned = sorted(scope for scope, names in services.items() if names & words)
    if not (missing := mentioned or sorted(services)):
        return ""
    names = ", ".join(map(str, missing[:_NAMED_MAX])) + (" and others" if missing[_NAMED_MAX:] else "")
    known = set(map(called_scope, calls))
    added = [str(each) for each in missing[:_NAMED_MAX] if each not in known]
    options = " ".join(
        f"--calls {quote(each)}" for each in (*calls, *(added if mentioned or not added[1:] else ["KIND/NAME"]))
    )
    return f"the copy lacks {names}. If {application} calls {'them' if missing[1:] else 'it'}, deploy with {options}"


def _workloads(view: View, namespace: str) -> Iterator[Document]:
    return (codec.to_builtins(each.obj) for kind in WORKLOAD_KINDS for each in view.stored_list(kind, namespace))


def _mentioned_words(workload: Document) -> Iterator[str]:
    pod = (pod_template(workload) or {})["spec"]
    for container in (*pod.get("initContainers", ()), *pod["containers"]):
        values = (each.get("value", "") for each in container.get("env", ()))
        yield from _WORD.findall(" ".join((*values, *container.get("command", ()), *container.get("args", ()))))
