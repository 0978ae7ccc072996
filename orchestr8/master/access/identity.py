"""The authenticated caller of a request."""

from __future__ import annotations

from collections.abc import Mapping

import msgspec


class Identity(msgspec.Struct, frozen=True):
    """The identity of a request's sender.

    ``groups`` includes system:authenticated once the request is authenticated. ``extra`` holds additional attributes.
    """

    user: str
    groups: tuple[str, ...] = ()
    uid: str = ""
    extra: Mapping[str, tuple[str, ...]] = {}
