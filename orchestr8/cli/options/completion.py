"""Tab completion of arguments: kinds, and the names of objects, masters and contexts."""

from __future__ import annotations

import contextlib
from collections.abc import Callable, Iterable, Iterator

import click

from orchestr8.cli.options.arguments import option_value
from orchestr8.cli.options.cluster import open_chosen_cluster
from orchestr8.cli.transport.cluster import MASTERS_PATH, Cluster
from orchestr8.client import access
from orchestr8.client.resources import TABLE_ACCEPT, Resource, with_query
from orchestr8.errors import Orchestr8Error

_MAX_NAMES = 500
Complete = Callable[[click.Context, click.Parameter, str], list[str]]


def complete_names(kind: str = "") -> Complete:
    """Return a ``shell_complete`` function for the names of a kind, or for a kind followed by names."""

    def complete(context: click.Context, parameter: click.Parameter, incomplete: str) -> list[str]:
        value = context.params.get(parameter.name or "") or ()
        before = value if isinstance(value, tuple) else ()
        return complete_from_cluster(
            context, incomplete, lambda cluster: _candidates(cluster, kind, before, incomplete)
        )

    return complete


def complete_masters(context: click.Context, _: click.Parameter, incomplete: str) -> list[str]:
    def masters(cluster: Cluster) -> Iterator[str]:
        return (each["name"] for each in cluster.api.get(MASTERS_PATH).get("masters") or ())

    return complete_from_cluster(context, incomplete, masters)


def complete_contexts(context: click.Context, _: click.Parameter, incomplete: str) -> list[str]:
    with context.scope(cleanup=False), contextlib.suppress(Orchestr8Error, OSError):
        names = access.context_names(access.kubeconfig_paths(option_value("kubeconfig")))
        return [name for name in names if name.startswith(incomplete)]
    return []


def complete_from_cluster(
    context: click.Context, incomplete: str, words: Callable[[Cluster], Iterable[str]]
) -> list[str]:
    """Return the candidates that match ``incomplete``. Errors are suppressed because the user is typing."""
    with context.scope(cleanup=False), contextlib.suppress(Orchestr8Error, click.ClickException, OSError):
        with contextlib.closing(open_chosen_cluster()) as cluster:
            return [word for word in words(cluster) if word.startswith(incomplete)]
    return []


def _candidates(cluster: Cluster, kind: str, before: tuple[str, ...], incomplete: str) -> Iterator[str]:
    kind_word, slash, _ = incomplete.partition("/")
    if slash:
        yield from (f"{kind_word}/{name}" for name in _names(cluster, cluster.find(kind_word)))
    elif kind:
        yield from _names(cluster, cluster.find(kind))
    elif not before:
        yield from sorted({resource.plural for resource in cluster.catalogue().resources})
    elif "/" not in before[0]:
        yield from (name for name in _names(cluster, cluster.find(before[0])) if name not in before)


def _names(cluster: Cluster, resource: Resource) -> Iterator[str]:
    table = cluster.api.get(with_query(resource.path(cluster.namespace), {"limit": _MAX_NAMES}), TABLE_ACCEPT)
    return (row["object"]["metadata"]["name"] for row in table.get("rows") or ())
