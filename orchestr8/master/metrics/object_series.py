"""Write one object's series in the formats that kube-state-metrics uses for all kinds. Pure."""

from __future__ import annotations

import contextlib
import datetime as dt
import functools
import re
from collections.abc import Iterable, Mapping

from orchestr8.api.machinery import quantity
from orchestr8.api.meta import Object
from orchestr8.util.exposition import Exposition, Labels, label_pairs

Value = float | dt.datetime | None
MAX_SAMPLES_PER_OBJECT = 2_000  # Endpoints with many ports and addresses could otherwise produce millions
_QUANTITY_CHARS = 64
_CONDITION_STATUSES = ("true", "false", "unknown")
_INVALID_NAME_CHARS = re.compile(r"[^a-zA-Z0-9_]")


class TooManySamples(Exception):
    """Raised when an object reaches its sample limit."""


class ObjectSeries:
    """Adds samples whose names start with ``prefix`` and whose labels start with ``pairs``."""

    __slots__ = ("_left", "_pairs", "_prefix", "_series")

    def __init__(self, series: Exposition, prefix: str, pairs: str) -> None:
        self._series = series
        self._prefix = prefix
        self._pairs = pairs
        self._left = MAX_SAMPLES_PER_OBJECT

    def add(self, labels: Labels | None = None, /, **values: Value) -> None:
        """Add a sample for each value that is not None. A time becomes seconds since the epoch."""
        pairs = f"{self._pairs},{label_pairs(labels)}" if labels else self._pairs
        for name, value in values.items():
            if isinstance(value, dt.datetime):
                self._put(name, pairs, int(value.timestamp()))
            elif value is not None:
                self._put(name, pairs, value + 0)  # True is 1

    def add_plain(self, labels: Labels, value: float | None) -> None:
        """Add a sample to the metric family whose name is just the prefix."""
        if value is not None:
            self._put("", f"{self._pairs},{label_pairs(labels)}", value)

    def one_of(self, name: str, label: str, choices: Iterable[str], actual: str | None, **labels: str | None) -> None:
        """Add 1 for the ``actual`` choice and 0 for the others. Add nothing if ``actual`` is empty."""
        if actual:
            pairs = f"{self._pairs},{label_pairs(labels)}" if labels else self._pairs
            for choice in choices:
                self._put(name, f'{pairs},{label}="{choice}"', int(choice == actual))

    def condition(self, name: str, label: str, status: str, **labels: str | None) -> None:
        """Add the three samples of a condition's status."""
        self.one_of(name, label, _CONDITION_STATUSES, status.lower(), **labels)

    def resources(self, name: str, amounts: Mapping[str, str], **labels: str | None) -> None:
        for resource, text in amounts.items():
            self.add(
                {**labels, "resource": _INVALID_NAME_CHARS.sub("_", resource), "unit": _unit(resource)},
                **{name: amount(text)},
            )

    def owners(self, obj: Object) -> None:
        for each in obj.metadata.owner_references:
            labels = {"owner_kind": each.kind, "owner_name": each.name, "owner_is_controller": word(each.controller)}
            self.add(labels, owner=1)
        if not obj.metadata.owner_references:
            self.add({"owner_kind": "", "owner_name": "", "owner_is_controller": ""}, owner=1)

    def _put(self, name: str, pairs: str, value: float) -> None:
        self._left -= 1
        if self._left < 0:
            raise TooManySamples
        self._series.put(f"{self._prefix}_{name}" if name else self._prefix, pairs, value)


def word(flag: bool | None) -> str:
    return "true" if flag else "false"


def amount(text: str | None) -> float | None:
    """Return a quantity as a number, or None if it is invalid. Quantities in a status are not validated."""
    return _parsed(text) if text and len(text) <= _QUANTITY_CHARS else None


@functools.lru_cache(1024)
def _parsed(text: str) -> float | None:
    with contextlib.suppress(ValueError, OverflowError):
        return float(quantity.parse(text))
    return None


def _unit(resource: str) -> str:
    is_bytes = resource in ("memory", "storage", "ephemeral-storage") or resource.startswith("hugepages-")
    return "core" if resource == "cpu" else "byte" if is_bytes else "integer"
