"""Describe a kind in one place: its names and path, its model, and its defaults, rules and table.

Each kind's file ends with the rows of its kinds, which ``kinds.py`` lists.
"""

from __future__ import annotations

import datetime as dt
from collections.abc import Callable
from typing import Any

import msgspec

from orchestr8.api import syntax
from orchestr8.api.columns import AGE, NAME, Column, name_and_age
from orchestr8.api.custom.object import CustomObject, kind_name
from orchestr8.api.field_errors import FieldErrors
from orchestr8.api.fields import ApiStruct
from orchestr8.api.meta import Object

_STORED = ("create", "delete", "deletecollection", "get", "list", "patch", "update", "watch")
_READ_WRITE = ("get", "patch", "update")


class Subresource(msgspec.Struct, frozen=True, kw_only=True):
    """Describe a subresource and the kind of its bodies, which is the object's own unless another one is named.

    Without ``cls`` the bodies have no model. ``validate`` checks a body that is no kind of its own.
    """

    name: str
    kind: str = ""
    group: str = ""
    version: str = "v1"
    cls: type[ApiStruct] | None = None
    verbs: tuple[str, ...] = _READ_WRITE
    validate: Callable[[FieldErrors, Any], None] | None = None


STATUS = Subresource(name="status")


def proxy(kind: str) -> Subresource:
    """Return the subresource that passes on requests of any method. ``kind`` is Kubernetes' kind of its options."""
    return Subresource(name="proxy", kind=kind, verbs=("create", "delete", "get", "patch", "update"))


class Conversion(msgspec.Struct, frozen=True):
    """Convert an object's JSON between the form that is stored and the form that clients see.

    ``same_version`` says that clients see no other version but more than what is stored.
    """

    from_stored: Callable[[dict[str, Any]], dict[str, Any]]
    to_stored: Callable[[dict[str, Any]], dict[str, Any]]
    same_version: bool = False


class Kind(msgspec.Struct, frozen=True, kw_only=True):
    """Describe one kind. Names that are not given follow from the model ``cls``.

    ``level`` is the feature level from which on masters know the kind. ``generation`` says whether changes of the spec
    are counted in metadata.generation. ``listed_as`` is the kind of a list when that is not the kind's name and List.
    A kind that is served in a second form names the model that its objects are ``stored_as``, or their ``conversion``.

    ``defaults`` fills in what a client left out, and ``carry_over`` what the server assigned before and a replacement
    leaves out. ``validate`` checks every object, ``validate_new`` only new ones, ``validate_update`` an object given
    the one that it replaces. Tables have ``columns``, and ``row`` makes an object's cells.
    """

    cls: type[Object]
    kind: str = ""
    group: str = ""
    version: str = "v1"
    plural: str = ""
    singular: str = ""
    short_names: tuple[str, ...] = ()
    categories: tuple[str, ...] = ()
    namespaced: bool = True
    verbs: tuple[str, ...] = _STORED
    subresources: tuple[Subresource, ...] = ()
    selectable_fields: dict[str, Callable[[Any], str | None]] = {}
    level: int = 1
    generation: bool = False
    listed_as: str = ""
    stored_as: type[Object] | None = None
    conversion: Conversion | None = None

    defaults: Callable[[Any], Any] | None = None
    carry_over: Callable[[Any, Any], Any] | None = None
    name_syntax: Callable[[str], str] = syntax.subdomain
    validate: Callable[[FieldErrors, Any], None] | None = None
    validate_new: Callable[[FieldErrors, Any], None] | None = None
    validate_update: Callable[[FieldErrors, Any, Any], None] | None = None
    columns: tuple[Column, ...] = (NAME, AGE)
    row: Callable[[Any, dt.datetime], list[Any]] = name_and_age

    def __post_init__(self) -> None:
        if self.kind:
            return
        empty = self.cls()
        group, _, version = empty.api_version.rpartition("/")
        names = {"kind": empty.kind, "group": group, "version": version}
        if not self.plural:
            singular = empty.kind.lower()
            names |= {"singular": singular, "plural": _plural(singular)}
        for name, value in names.items():
            msgspec.structs.force_setattr(self, name, value)
        own = {"kind": empty.kind, "group": group, "version": version, "cls": self.cls}
        subresources = tuple(each if each.kind else msgspec.structs.replace(each, **own) for each in self.subresources)
        msgspec.structs.force_setattr(self, "subresources", subresources)

    @property
    def api_version(self) -> str:
        return f"{self.group}/{self.version}" if self.group else self.version

    @property
    def name(self) -> str:
        """Return the kind's identity in the store. That of a custom kind includes its group."""
        return kind_name(self.kind, self.api_version) if issubclass(self.cls, CustomObject) else self.kind

    @property
    def list_kind(self) -> str:
        return self.listed_as or f"{self.kind}List"

    @property
    def stored(self) -> bool:
        """Return whether objects of the kind are stored. Reviews and metrics are only asked for."""
        return "get" in self.verbs and "create" in self.verbs

    def subresource(self, name: str) -> Subresource | None:
        return next((each for each in self.subresources if each.name == name), None)


def _plural(singular: str) -> str:
    """Return the plural as Kubernetes forms it: networkpolicies, ingresses, pods."""
    if singular.endswith("s"):
        return f"{singular}es"
    return f"{singular[:-1]}ies" if singular.endswith("y") else f"{singular}s"
