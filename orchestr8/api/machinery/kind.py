"""The description of a kind: its names, path, model, defaults, validation and table columns.

The module of each kind ends with a ``KINDS`` tuple, and ``kinds.py`` collects them.
"""

from __future__ import annotations

import datetime as dt
from collections.abc import Callable
from typing import Any

import msgspec

from orchestr8.api.custom.object import CustomObject, kind_name
from orchestr8.api.fields import ApiStruct
from orchestr8.api.machinery.columns import AGE, NAME, Column, name_and_age
from orchestr8.api.meta import Object
from orchestr8.api.validation import syntax
from orchestr8.api.validation.field_errors import FieldErrors

_STORED = ("create", "delete", "deletecollection", "get", "list", "patch", "update", "watch")
_READ_WRITE = ("get", "patch", "update")


class Subresource(msgspec.Struct, frozen=True, kw_only=True):
    """A subresource and the kind of its request body, which defaults to the parent's kind.

    Without ``cls``, the body has no model. ``validate`` checks a body that is not a served kind itself.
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
    """Return a subresource that proxies requests of any method. ``kind`` is Kubernetes' kind for its options."""
    return Subresource(name="proxy", kind=kind, verbs=("create", "delete", "get", "patch", "update"))


class Conversion(msgspec.Struct, frozen=True):
    """Conversion of an object's JSON between the stored form and the form that clients see.

    ``same_version`` means that clients see the stored version, with additional fields.
    """

    from_stored: Callable[[dict[str, Any]], dict[str, Any]]
    to_stored: Callable[[dict[str, Any]], dict[str, Any]]
    same_version: bool = False


class Kind(msgspec.Struct, frozen=True, kw_only=True):
    """The description of one kind. Omitted names are derived from the model ``cls``.

    ``level`` is the first feature level at which masters support the kind. ``generation`` says whether spec changes
    increment metadata.generation. ``listed_as`` overrides the list kind, which is normally the kind's name plus "List".
    An alternative form of a kind specifies either the model that it is ``stored_as`` or a ``conversion``.

    ``defaults`` fills in fields that the client omitted, and ``carry_over`` restores server-assigned values that an
    update omits. ``validate`` checks every object, ``validate_new`` checks only new objects, and ``validate_update``
    compares an object with its previous version. ``columns`` and ``row`` define the table output.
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
        """Return the kind's name in the store. For a custom kind, the name includes the group."""
        return kind_name(self.kind, self.api_version) if issubclass(self.cls, CustomObject) else self.kind

    @property
    def list_kind(self) -> str:
        return self.listed_as or f"{self.kind}List"

    @property
    def stored(self) -> bool:
        """Return whether objects of this kind are stored. Reviews and metrics are computed per request."""
        return "get" in self.verbs and "create" in self.verbs

    def subresource(self, name: str) -> Subresource | None:
        return next((each for each in self.subresources if each.name == name), None)


def _plural(singular: str) -> str:
    """Return the plural as Kubernetes forms it: networkpolicies, ingresses, pods."""
    if singular.endswith("s"):
        return f"{singular}es"
    return f"{singular[:-1]}ies" if singular.endswith("y") else f"{singular}s"
