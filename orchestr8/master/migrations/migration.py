"""What a migration consists of."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from typing import Any

from orchestr8.api.kinds import BASE_LEVEL
from orchestr8.store.view import View


@dataclass(frozen=True, kw_only=True)
class Migration:
    """A conversion of the objects of some ``kinds``.

    ``convert`` is pure. It returns the object in today's shape, or None to delete it. An object that already has that
    shape stays equal, so a migration can be interrupted and repeated, and needs no record of its progress.

    - ``marker`` occurs in the JSON of every object that needs the conversion, so that the others are not decoded.
    - ``is_exported`` means that users can write the old shape again, from an export or the history. ``convert`` then
      runs during admission too, and must not return None.
    - ``level`` is the feature level that it waits for. A result that the previous release cannot read needs a level
      that this release has introduced, because reaching that level ends the possibility of a rollback.
    """

    kinds: tuple[str, ...]
    marker: str
    convert: Callable[[Any, View], Any | None]
    is_exported: bool = False
    level: int = BASE_LEVEL
