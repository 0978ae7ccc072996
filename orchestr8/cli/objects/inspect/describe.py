"""The `describe` command, which shows objects with their status and events.

All kinds but Application share one layout: the API's fields, without those that only programs read. Some kinds also get
a one-line summary of their state.
"""

from __future__ import annotations

import datetime as dt
from collections.abc import Callable, Iterator
from typing import Any

import click

from orchestr8.api.apply.last_applied import LAST_APPLIED
from orchestr8.api.machinery.conditions import document_is_ready
from orchestr8.cli.objects.inspect.top import node_lines
from orchestr8.cli.objects.selection import SelectionOptions, require_objects, with_selection_options
from orchestr8.cli.objects.workloads.rollouts import schedule_summary
from orchestr8.cli.options.cluster import with_cluster, with_stale_option
from orchestr8.cli.options.completion import complete_names
from orchestr8.cli.output import printing
from orchestr8.cli.transport.cluster import Cluster, ResourceRef
from orchestr8.client.resources import with_query
from orchestr8.errors import NotFound, Orchestr8Error
from orchestr8.util.terminal_text import sanitized, styled

_HIDDEN_METADATA = {
    "managedFields",
    "uid",
    "resourceVersion",
    "generation",
    "creationTimestamp",
    "selfLink",
    "name",
    "namespace",
}
# Maps with user-defined keys, which are printed unchanged.
_FREE_KEYS = {"annotations", "binaryData", "capacity", "allocatable", "data", "limits", "nodeSelector", "requests"}
_LABELS = {"labels", "matchLabels"}  # printed on one line
_EVENTS_SHOWN = 25

Object = dict[str, Any]


@click.command(
    epilog="""\b
Examples:
  orchestr8 describe app shop
  orchestr8 describe pod web-7d9f
  orchestr8 describe deploy/web svc/web
  orchestr8 describe node w1
  orchestr8 describe pods -l app=web
"""
)
@click.argument("what", nargs=-1, metavar="KIND [NAME...] | KIND/NAME...", shell_complete=complete_names())
@click.option("--show-events/--no-events", default=True, help="Show the events of each object.")
@with_selection_options
@with_cluster
@with_stale_option
def describe(cluster: Cluster, what: tuple[str, ...], show_events: bool, selection: SelectionOptions) -> None:
    """Show the details and events of objects."""
    require_objects(what, selection.sources)
    selected = selection.objects(cluster, what, kind_is_all=True)
    if not selected:
        raise NotFound(f"no resources found in namespace {cluster.namespace}")
    now = dt.datetime.now(dt.UTC)
    for number, (item, document) in enumerate(selected):
        if number:
            click.echo("\n")
        events = _events(cluster, item, document) if show_events else None
        describe_lines = _application_text if item.resource.is_application else text
        click.echo(sanitized("\n".join(describe_lines(document, events, now))))
        if item.resource.kind == "Node":
            click.echo("\n".join(_node_pod_lines(cluster, item.name)))


def _application_text(document: Object, events: list[Object] | None, now: dt.datetime) -> Iterator[str]:
    from orchestr8.cli.objects.inspect.application import application_lines

    yield from _heading(document, now)
    yield from application_lines(document)
    yield from _event_lines(events, now) if events else ()


def _heading(document: Object, now: dt.datetime) -> Iterator[str]:
    metadata = document["metadata"]
    yield f"Name:       {metadata['name']}"
    if metadata.get("namespace"):
        yield f"Namespace:  {metadata['namespace']}"
    yield f"Kind:       {document.get('kind', '')}"
    created = metadata.get("creationTimestamp")
    if created:
        yield f"Age:        {_age(created, now)} (since {created})"


def text(document: Object, events: list[Object] | None, now: dt.datetime) -> Iterator[str]:
    """Yield the lines that describe one object."""
    metadata = document["metadata"]
    yield from _heading(document, now)
    summary = _SUMMARIES.get(document.get("kind", ""))
    if summary is not None:
        yield f"State:      {summary(document)}"
    annotations = {key: value for key, value in (metadata.get("annotations") or {}).items() if key != LAST_APPLIED}
    rest = {key: value for key, value in metadata.items() if key not in _HIDDEN_METADATA}
    yield from _fields({**rest, "annotations": annotations}, 0)
    for section, value in document.items():
        if section in ("apiVersion", "kind", "metadata") or value in (None, {}, []):
            continue
        visible = {**value, "conditions": None} if isinstance(value, dict) else value
        if document.get("kind") == "Secret" and section == "data":
            visible = dict.fromkeys(value, "(not shown)")
        yield f"{_title(section)}:"
        if isinstance(visible, dict):
            yield from _fields(visible, 2, free_keys=section in _FREE_KEYS)
        else:
            yield from (f"  {line}" for line in _scalar_lines(visible))
    yield from _conditions(document, now)
    if events is not None:
        yield from _event_lines(events, now)


# -- one-line summaries ------------------------------------------------------------------------------------------


def _pod_summary(document: Object) -> str:
    status = document.get("status") or {}
    spec = document.get("spec") or {}
    where = (
        f"on {spec['nodeName']}"
        if spec.get("nodeName")
        else "not scheduled yet: orchestr8 why {name} -n {namespace}".format_map(document["metadata"])
    )
    parts = [str(status.get("phase") or "Pending"), where]
    for container in status.get("containerStatuses") or ():
        for state, detail in (container.get("state") or {}).items():
            reason = (detail or {}).get("reason")
            if state != "running":
                parts.append(f"{container['name']} {state}" + (f" ({reason})" if reason else ""))
        if container.get("restartCount"):
            parts.append(f"{container['name']} restarted {container['restartCount']} times")
    return ", ".join(parts)


def _rollout_summary(document: Object) -> str:
    from orchestr8.cli.objects.workloads.rollouts import rollout_progress

    try:
        return rollout_progress(document)[1]
    except click.ClickException as error:
        return error.message


def _node_summary(document: Object) -> str:
    ready = document_is_ready(document)
    cordoned = (document.get("spec") or {}).get("unschedulable")
    return ("Ready" if ready else "NotReady") + (", cordoned" if cordoned else "")


def _service_summary(document: Object) -> str:
    spec = document.get("spec") or {}
    ports = ", ".join(
        f"{port.get('port')}/{port.get('protocol', 'TCP')}"
        + (f" (node {port['nodePort']})" if port.get("nodePort") else "")
        for port in spec.get("ports") or ()
    )
    return f"{spec.get('type', 'ClusterIP')} {spec.get('clusterIP', 'None')}, ports {ports or 'none'}"


_SUMMARIES: dict[str, Callable[[Object], str]] = {
    "CronJob": schedule_summary,
    "Job": _rollout_summary,
    "Pod": _pod_summary,
    "Deployment": _rollout_summary,
    "StatefulSet": _rollout_summary,
    "DaemonSet": _rollout_summary,
    "Node": _node_summary,
    "Service": _service_summary,
}


# -- fields -----------------------------------------------------------------------------------------------------


def _fields(value: Object, indent: int, *, free_keys: bool = False) -> Iterator[str]:
    pad = " " * indent
    for key, item in value.items():
        if item in (None, {}, [], ""):
            continue
        title = key if free_keys else _title(key)
        if isinstance(item, dict):
            # A Service's selector is the labels themselves; a Deployment's contains them.
            if key in _LABELS or (key == "selector" and all(isinstance(each, str) for each in item.values())):
                yield f"{pad}{title}: " + ", ".join(f"{name}={each}" for name, each in item.items())
                continue
            yield f"{pad}{title}:"
            yield from _fields(item, indent + 2, free_keys=key in _FREE_KEYS)
        elif isinstance(item, list):
            yield f"{pad}{title}:"
            for each in item:
                yield from _item(each, indent + 2)
        else:
            yield f"{pad}{title}: {_one_line(item)}"


def _item(value: Any, indent: int) -> Iterator[str]:
    pad = " " * indent
    if not isinstance(value, dict):
        yield f"{pad}- {_one_line(value)}"
        return
    lines = list(_fields(value, indent + 2))
    if lines:
        yield f"{pad}- {lines[0].strip()}"
        yield from lines[1:]


def _scalar_lines(value: Any) -> list[str]:
    return [str(each) for each in value] if isinstance(value, list) else [str(value)]


def _one_line(value: Any) -> str:
    if isinstance(value, bool):
        return "true" if value else "false"
    return str(value).replace("\n", "\\n")


def _title(key: str) -> str:
    """Return the title of a field: ``Container Statuses`` for ``containerStatuses``, ``Pod IP`` for ``podIP``."""
    words: list[str] = []
    for char in key:
        if char.isupper() and words and not words[-1][-1:].isupper():
            words.append(char)
        elif words:
            words[-1] += char
        else:
            words.append(char.upper())
    return " ".join(words)


# -- conditions and events ---------------------------------------------------------------------------------------


def _conditions(document: Object, now: dt.datetime) -> Iterator[str]:
    conditions = (document.get("status") or {}).get("conditions") or ()
    if conditions:
        yield "Conditions:"
    for each in conditions:
        since = _age(each.get("lastTransitionTime"), now)
        because = ": ".join(filter(None, [each.get("reason"), each.get("message")]))
        yield f"  {each.get('type', ''):<26} {each.get('status', ''):<8} {since:<8} {because}".rstrip()


def _event_lines(events: list[Object], now: dt.datetime) -> Iterator[str]:
    if not events:
        yield "Events:     none in the last hour"
        return
    yield "Events:"
    for each in events[-_EVENTS_SHOWN:]:
        count = each.get("count") or (each.get("series") or {}).get("count") or 1
        times = f" (x{count})" if count > 1 else ""
        kind = each.get("type", "")
        colored = styled(f"{kind:<8}", "yellow") if kind == "Warning" else f"{kind:<8}"
        age = _age(_event_time(each), now)
        yield f"  {age:<7} {colored} {each.get('reason', ''):<20} {each.get('message', '')}{times}"


def _event_time(event: Object) -> str | None:
    timestamp = event.get("lastTimestamp") or event.get("eventTime") or event["metadata"].get("creationTimestamp")
    return str(timestamp) if timestamp else None


def _events(cluster: Cluster, item: ResourceRef, document: Object) -> list[Object]:
    """Return the object's events, oldest first, or [] if the user may not read events."""
    fields = f"involvedObject.name={item.name},involvedObject.kind={item.resource.kind}"
    annotations = document["metadata"].get("annotations") or {}
    # events of a static pod use the UID in this annotation
    uid = annotations.get("kubernetes.io/config.mirror") or document["metadata"].get("uid")
    if uid and item.resource.kind != "Node":
        fields += f",involvedObject.uid={uid}"
    namespace = document["metadata"].get("namespace")
    try:
        path = cluster.find("events").path(namespace)
        events = cluster.api.get(with_query(path, {"fieldSelector": fields})).get("items") or []
    except Orchestr8Error:
        return []
    return sorted(events, key=lambda event: _event_time(event) or "")


def _node_pod_lines(cluster: Cluster, node: str) -> Iterator[str]:
    path = with_query(cluster.find("pods").path(None), {"fieldSelector": f"spec.nodeName={node}"})
    pods = cluster.api.get(path).get("items") or []
    yield from node_lines(cluster, node, pods)
    yield f"Pods:       {len(pods)}"
    for pod in pods:
        metadata = pod["metadata"]
        yield f"  {metadata['namespace']}/{metadata['name']}  {(pod.get('status') or {}).get('phase', 'Pending')}"


def _age(timestamp: Any, now: dt.datetime) -> str:
    try:
        return printing.format_age((now - dt.datetime.fromisoformat(str(timestamp))).total_seconds())
    except ValueError:
        return "?"
