"""The mapping from commands to the dashboard pages that show the same information.

Each page also shows a command. The dashboard's tests check that this table maps that command back to the page.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import NamedTuple
from urllib.parse import quote

import click

from orchestr8.client.resources import Resource
from orchestr8.errors import Orchestr8Error
from orchestr8.util.dashboard_urls import NO_NAMESPACE, OWN_GROUP, object_page, page_address


class _Page(NamedTuple):
    """A command's page. An empty ``name`` means the page of the objects in the command's arguments.

    With ``takes_object``, the object becomes part of the URL. ``kind`` is the default for a name without a kind.
    """

    name: str = ""
    takes_object: bool = False
    kind: str = ""


# Commands that print a program's output, a file or a login link have no page.
_PAGES = {
    **dict.fromkeys(("get", "describe", "top", "scale", "autoscale", "set", "patch", "label", "annotate"), _Page()),
    **dict.fromkeys(("wait", "taint", "revert"), _Page()),
    **dict.fromkeys(("rollout", "rollback", "apply", "compose up", "compose ps"), _Page("workloads", True)),
    **dict.fromkeys(("drain", "cordon", "uncordon"), _Page(kind="node")),
    **dict.fromkeys(("master list", "backup create", "backup list"), _Page("masters")),
    **dict.fromkeys(("certificate status", "cert status"), _Page("masters")),
    **dict.fromkeys(("network", "expose"), _Page("network")),
    **dict.fromkeys(("volume list", "volume move", "volume restore"), _Page("storage")),
    **dict.fromkeys(("status", "doctor"), _Page("problems")),
    **dict.fromkeys(("create", "delete"), _Page()),
    **dict.fromkeys(("export", "import"), _Page("objects")),
    "diff": _Page("history", True),
    "why": _Page(kind="pod"),
    "logs": _Page("logs", True, "pod"),
    "edit": _Page("edit", True),
    "events": _Page("timeline"),
    "timeline": _Page("timeline", True),
    "history": _Page("history", True),
    "audit": _Page("audit"),
    "whatif": _Page("whatif"),
    **dict.fromkeys(("database create", "database list", "database upgrade"), _Page("databases")),
    "source": _Page("sources"),
    "image list": _Page("images"),
    "token list": _Page("add-node"),
    "notify": _Page("notifications"),
}
_LISTS = {
    **dict.fromkeys(("Deployment", "StatefulSet", "DaemonSet", "CronJob", "Job"), "workloads"),
    **dict.fromkeys(("ReplicaSet", "ReplicationController"), "workloads"),
    **dict.fromkeys(("Service", "Endpoints", "EndpointSlice", "Ingress", "NetworkPolicy"), "network"),
    **dict.fromkeys(("Gateway", "HTTPRoute", "GRPCRoute", "TLSRoute"), "network"),
    **dict.fromkeys(("PersistentVolumeClaim", "PersistentVolume", "StorageClass"), "storage"),
    **dict.fromkeys(("RoleBinding", "ClusterRoleBinding"), "access"),
    "ClusterSettings": "settings",
    "LoadedImage": "images",
    "Pod": "pod",
    "Node": "nodes",
    "Event": "timeline",
}
_USES_CHANGED_OBJECTS = ("apply", "compose", "create", "delete")
_BY_NAMESPACE = ("apps", "workloads", "databases", "pod", "network", "storage", "logs", "timeline")

FindResource = Callable[[str], Resource]
Applied = Sequence[tuple[Resource, str, str]]  # resource, namespace and name


def address_of(context: click.Context, server: str, namespace: str, find: FindResource, applied: Applied = ()) -> str:
    """Return the URL of the page for the command in ``context``, or "" if it has none."""
    verbs = context.command_path.split()[1:]
    page = _PAGES.get(" ".join(verbs), _PAGES.get(verbs[0]))
    if page is None or (verbs == ["export"] and context.params["file"] == "-"):
        return ""
    if applied and verbs[0] in _USES_CHANGED_OBJECTS:
        applied = [(resource, scope if resource.namespaced else "", name) for resource, scope, name in applied]
        parts, namespace = _page_for_deleted(applied) if verbs == ["delete"] else _page_for_objects(applied)
    elif verbs[0] in ("create", "delete"):  # a token was created, or nothing matched
        return ""
    elif verbs == ["diff"] and context.params["sources"]:
        parts = ("whatif",)
    else:
        parts = _page_path(page, _words(context), namespace, find)
    if not parts:
        return ""
    if verbs in (["whatif", "drain"], ["whatif", "lose"]):
        nodes = ",".join(word.removeprefix("node/") for word in _words(context))
        return f"{page_address(server, *parts)}?{verbs[1]}={quote(nodes, safe=',')}"
    is_kind_list = len(parts) == 2 and parts[0] == "objects" and find(parts[1]).namespaced
    is_list = is_kind_list or (len(parts) == 1 and parts[0] in _BY_NAMESPACE)
    is_namespaced = is_list and not context.params.get("all_namespaces")
    return page_address(server, *parts) + (f"?namespace={quote(namespace)}" if is_namespaced and namespace else "")


def is_human_readable(context: click.Context) -> bool:
    """Return whether the output is meant for humans: not a machine-readable format, and not a dry run."""
    chosen = context.params.get("output_format")
    is_dry = context.params.get("dry_run") not in (None, False, "none")
    return getattr(chosen, "name", chosen) in (None, "", "wide") and not is_dry


def _page_for_objects(applied: Applied) -> tuple[tuple[str, ...], str]:
    """Return the page for the workloads among the objects (or else for all of them), and their common namespace."""
    workloads = [each for each in applied if _LISTS.get(each[0].kind) == "workloads"]
    resources, namespaces, names = zip(*(workloads or applied), strict=True)
    namespace = _common_namespace(namespaces)
    if len(names) == 1:
        return object_page(resources[0].kind, namespace, names[0], resources[0].group), namespace
    lists = {_list_page(each) for each in resources}
    return lists.pop() if len(lists) == 1 else ("timeline",), namespace


def _page_for_deleted(deleted: Applied) -> tuple[tuple[str, ...], str]:
    """Return the page from which deleted objects can be restored, and their common namespace."""
    namespace = _common_namespace([each[1] for each in deleted])
    (resource, _, name), *others = deleted
    return ("timeline",) if others else ("timeline", namespace or NO_NAMESPACE, resource.kind.lower(), name), namespace


def _common_namespace(namespaces: Sequence[str]) -> str:
    distinct = set(namespaces) - {""}
    return distinct.pop() if len(distinct) == 1 else ""


def _is_application(resource: Resource) -> bool:
    return (resource.group, resource.kind) == (OWN_GROUP, "Application")


def _list_page(resource: Resource) -> tuple[str, ...]:
    if _is_application(resource):
        return ("apps",)
    if resource.kind in _LISTS:
        return (_LISTS[resource.kind],)
    return "objects", f"{resource.plural}.{resource.group}" if resource.group else resource.plural


def _page_path(page: _Page, words: list[str], namespace: str, find: FindResource) -> tuple[str, ...]:
    resource, name = _parse_target(words, page.kind, find) if page.takes_object or not page.name else (None, "")
    if resource is not None and name:
        scope = namespace if resource.namespaced else NO_NAMESPACE
        if page.name and not _is_application(resource):
            return page.name, scope, resource.kind.lower(), name
        return object_page(resource.kind, scope, name, resource.group)
    if page.name:
        return ("timeline" if page.name in ("history", "edit") else page.name,)  # these pages require an object
    return _list_page(resource) if resource is not None else ()


def _words(context: click.Context) -> list[str]:
    """Return the command's arguments, without changes such as ``app=web`` and ``app-``."""
    values = (
        context.params.get(each.name or "") for each in context.command.params if isinstance(each, click.Argument)
    )
    words = (word for value in values for word in (value if isinstance(value, tuple) else (value,)))
    return [word for word in words if isinstance(word, str) and "=" not in word and not word.endswith("-")]


def _parse_target(words: list[str], default_kind: str, find: FindResource) -> tuple[Resource | None, str]:
    """Return the resource that the arguments start with, and the name if they identify exactly one object."""
    if words and "/" in words[0]:
        kind, _, name = words[0].partition("/")
        names = [name, *(word for word in words[1:] if "/" in word)]
    elif default_kind:
        # the argument after a pod is a container
        kind, names = default_kind, words[:1] if default_kind == "pod" else words
    else:
        kind, *names = words or [""]
    try:
        resource = find(kind.partition(",")[0]) if kind else None
    except Orchestr8Error:
        return None, ""
    return resource, names[0] if len(names) == 1 and "," not in names[0] else ""
