"""The `taint` command."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any, NamedTuple

import click

from orchestr8.cli.objects.changes import ChangeSender, send_change, with_change_options
from orchestr8.cli.objects.selection import SelectionOptions, with_selection_options
from orchestr8.cli.options.cluster import with_cluster
from orchestr8.cli.options.completion import complete_names
from orchestr8.cli.transport.cluster import Cluster
from orchestr8.errors import BadRequest, NotFound

_EFFECTS = ("NoSchedule", "PreferNoSchedule", "NoExecute")

Taint = dict[str, Any]


class _Change(NamedTuple):
    """A taint to add or remove. A removal with an empty ``effect`` matches any effect."""

    key: str
    value: str
    effect: str
    is_removal: bool

    def matches(self, taint: Taint) -> bool:
        return taint["key"] == self.key and self.effect in ("", taint["effect"])


@click.command(
    epilog="""\b
Examples:
  orchestr8 taint node w1 gpu=yes:NoSchedule  # Schedule only pods that tolerate the taint
  orchestr8 taint node w1 gpu=yes:NoExecute   # Also evict pods that do not tolerate it
  orchestr8 taint node w1 gpu-                # Remove the taint
"""
)
@click.argument("words", nargs=-1, metavar="node NAME... KEY=VALUE:EFFECT... KEY-...", shell_complete=complete_names())
@click.option("--overwrite", is_flag=True, help="Replace an existing taint with the same key and effect.")
@with_selection_options
@with_change_options
@with_cluster
def taint(
    cluster: Cluster, words: tuple[str, ...], overwrite: bool, selection: SelectionOptions, sender: ChangeSender
) -> None:
    """Add or remove node taints.

    A taint keeps pods off a node unless they tolerate it.
    """
    changes = [_parse_change(word) for word in words if ":" in word or "=" in word or word.endswith("-")]
    if not changes:
        raise BadRequest(f"specify taints as KEY=VALUE:EFFECT, where EFFECT is one of {', '.join(_EFFECTS)}")
    for item, node in selection.objects(cluster, words[: -len(changes)]):
        if item.resource.kind != "Node":
            raise BadRequest(f"{item.text} is not a node, and only nodes have taints")
        before = (node.get("spec") or {}).get("taints") or []
        after, done = _apply_changes(before, changes, overwrite, item.name)
        updated = send_change(cluster, sender, item, node, {"spec": {"taints": after or None}})
        sender.show(item, updated, done)


def _apply_changes(
    before: Sequence[Taint], changes: Sequence[_Change], overwrite: bool, node: str
) -> tuple[list[Taint], str]:
    """Return the new taints, added ones first, and the word to report. Raises BadRequest and NotFound."""
    after, added, is_modified = list(before), list[Taint](), False
    for change in changes:
        existing = [taint for taint in after if change.matches(taint)]
        if change.is_removal and not existing:
            raise NotFound(f'taint "{change.key}" not found on node {node}')
        if existing and not change.is_removal:
            if not overwrite:
                raise BadRequest(
                    f"node {node} already has the taint {change.key} with effect {change.effect}: add --overwrite"
                )
            is_modified = True
        after = [taint for taint in after if taint not in existing]
        if not change.is_removal:
            value = {"value": change.value} if change.value else {}
            added.append({"key": change.key, **value, "effect": change.effect})
    kinds_of_change = {change.is_removal for change in changes}
    return added + after, "modified" if is_modified or len(kinds_of_change) > 1 else "untainted" if kinds_of_change == {
        True
    } else "tainted"


def _parse_change(word: str) -> _Change:
    """Parse one change. Raises BadRequest."""
    bare = word.removesuffix("-")
    label, _, effect = bare.partition(":")
    key, _, value = label.partition("=")
    if effect not in _EFFECTS and (effect or bare == word):
        raise BadRequest(f"{word}: expected KEY=VALUE:EFFECT, where EFFECT is one of {', '.join(_EFFECTS)}")
    return _Change(key, value, effect, bare != word)
