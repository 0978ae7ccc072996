"""Name the namespaces that are close to their share of the store, or that fill the store. Pure."""

from __future__ import annotations

import datetime as dt
from collections.abc import Iterator

from orchestr8.problems import Problem, affected_object
from orchestr8.store import shares
from orchestr8.store.index import Usage
from orchestr8.store.view import View

FULL_WARNING_FRACTION = 0.9
_SHARE_WARNING_FRACTION = 0.8
_LARGEST_NAMED = 3
_NEGLIGIBLE_FRACTION = 0.01  # of the store


def large_namespaces(view: View, now: dt.datetime) -> Iterator[Problem]:
    """Yield the namespaces to clean up. In a nearly full store, every share is used up, so yield only the largest."""
    namespaces = sorted(filter(None, view.used_namespaces()), key=lambda each: -_store_fraction(view, view.usage(each)))
    if _store_fraction(view, view.total_usage) > FULL_WARNING_FRACTION:
        for namespace in namespaces[:_LARGEST_NAMED]:
            if (fraction := _store_fraction(view, view.usage(namespace))) >= _NEGLIGIBLE_FRACTION:
                yield _problem(view, namespace, f"{fraction:.0%} of the store, which is nearly full", "")
        return
    for namespace in namespaces if shares.are_enforced(view) else ():
        if (fraction := shares.used_fraction(view, namespace)) >= _SHARE_WARNING_FRACTION:
            amount = f"{fraction:.0%} of its share of the store, and cannot create objects at 100%"
            yield _problem(view, namespace, amount, f", or {shares.CHANGE_SETTING}")


def _problem(view: View, namespace: str, amount: str, alternative: str) -> Problem:
    kind, of_kind = max(view.usage_by_kind(namespace).items(), key=lambda each: _store_fraction(view, each[1]))
    return Problem(
        reason="NamespaceFillsStore",
        cause=f"the namespace uses {amount}: {_describe(view.usage(namespace))}, of which "
        f"{_describe(of_kind)} of kind {kind}",
        hurts=affected_object("Namespace", namespace, namespace),  # so that the namespace's own users see it
        remedy=f"orchestr8 get all,configmaps,secrets -n {namespace}  # delete or scale down objects{alternative}",
    )


def _describe(usage: Usage) -> str:
    return f"{shares.format_bytes(usage.bytes)} in {usage.objects} objects"


def _store_fraction(view: View, usage: Usage) -> float:
    return max(usage.objects / view.capacity.objects, usage.bytes / view.capacity.bytes)
