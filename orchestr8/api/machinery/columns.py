"""Table columns and cells, and formatting of the times, labels and lists in them."""

from __future__ import annotations

import datetime as dt
from collections.abc import Iterable, Mapping
from typing import TYPE_CHECKING

import msgspec

from orchestr8.api.meta import Object

if TYPE_CHECKING:
    from orchestr8.api.pods.pod import PodTemplateSpec

Cell = str | int
NONE = "<none>"
_MAX_ITEMS_SHOWN = 3


class Column(msgspec.Struct, frozen=True):
    """A table column.

    ``type`` and ``format`` are OpenAPI terms. A column with ``priority`` 0 is always shown; priority 1 is shown only in
    wide output.
    """

    name: str
    description: str
    type: str = "string"
    priority: int = 0
    format: str = ""


def age(since: dt.datetime | None, now: dt.datetime) -> str:
    """Return how long ago ``since`` was, as kubectl writes it: 42s, 5m3s, 3h, 2d4h, 1y30d, or ``<unknown>``."""
    if since is None:
        return "<unknown>"
    return duration((now - since).total_seconds())


def duration(seconds_float: float) -> str:
    seconds = int(seconds_float)
    if seconds < 0:
        return "<invalid>" if seconds < -1 else "0s"
    minutes, hours, days = seconds // 60, seconds // 3_600, seconds // 86_400
    if seconds < 120:
        return f"{seconds}s"
    if minutes < 10:
        return _two_units(minutes, "m", seconds % 60, "s")
    if minutes < 180:
        return f"{minutes}m"
    if hours < 8:
        return _two_units(hours, "h", minutes % 60, "m")
    if hours < 48:
        return f"{hours}h"
    if days < 8:
        return _two_units(days, "d", hours % 24, "h")
    if days < 730:
        return f"{days}d"
    if days < 2_920:
        return _two_units(days // 365, "y", days % 365, "d")
    return f"{days // 365}y"


def _two_units(large: int, large_unit: str, small: int, small_unit: str) -> str:
    return f"{large}{large_unit}" + (f"{small}{small_unit}" if small else "")


def template_cells(template: PodTemplateSpec) -> list[Cell]:
    """Return the cells of the first two columns of ``TEMPLATE``."""
    containers = template.spec.containers
    return [",".join(container.name for container in containers), ",".join(c.image or "" for c in containers)]


NAME = Column("Name", "Name of the object, unique in its namespace.", format="name")
AGE = Column("Age", "Time since the object was created.")
TEMPLATE = (
    Column("Containers", "Names of the containers in the template.", priority=1),
    Column("Images", "Images of the containers in the template.", priority=1),
    Column("Selector", "Label selector for the pods.", priority=1),
)
CREATED_AT = Column("Created At", "Time at which the object was created.", "date")


def name_and_age(obj: Object, now: dt.datetime) -> list[Cell]:
    """Return the cells of ``NAME`` and ``AGE``."""
    return [obj.metadata.name, age(obj.metadata.creation_timestamp, now)]


def name_and_creation(obj: Object, now: dt.datetime) -> list[Cell]:
    """Return the cells of ``NAME`` and ``CREATED_AT``."""
    created = obj.metadata.creation_timestamp
    return [obj.metadata.name, created.strftime("%Y-%m-%dT%H:%M:%SZ") if created is not None else ""]


def labels_text(labels: Mapping[str, str]) -> str:
    return ",".join(f"{key}={value}" for key, value in sorted(labels.items())) or NONE


def first_few(items: Iterable[str], nothing: str) -> str:
    """Join the first few items and append the number of remaining items."""
    listed = list(items)
    shown = ",".join(listed[:_MAX_ITEMS_SHOWN])
    if len(listed) > _MAX_ITEMS_SHOWN:
        return f"{shown} + {len(listed) - _MAX_ITEMS_SHOWN} more..."
    return shown or nothing
