"""Format objects as tables for ``kubectl get``. Each kind defines its own columns and cells.

A client sends ``Accept: application/json;as=Table;v=v1;g=meta.k8s.io``. ``includeObject`` selects what each row
contains besides its cells: Metadata (the default), Object or None.

Source: Kubernetes, "Receiving resources as Tables".
"""

from __future__ import annotations

import datetime as dt
from collections.abc import Iterable, Sequence
from enum import Enum
from typing import Any

import msgspec
import trio

from orchestr8.api.encoding import codec
from orchestr8.api.machinery.kind import Kind
from orchestr8.api.meta import ListMeta, Object
from orchestr8.errors import BadRequest
from orchestr8.master.apiserver.formats.accept import META_VERSIONS, meta_media_types
from orchestr8.master.apiserver.messages import JSON, HttpError, Request
from orchestr8.store.stored import StoredObject

_BATCH_ROWS = 500  # rows to build before yielding to other tasks


class IncludeObject(Enum):
    """The part of the object that a row includes besides its cells."""

    METADATA = "Metadata"
    OBJECT = "Object"
    NONE = "None"


class TableForm(msgspec.Struct, frozen=True):
    """The table format that a client requested. ``version`` is the meta.k8s.io version."""

    include: IncludeObject
    version: str = "v1"

    @property
    def content_type(self) -> str:
        return f"application/json;as=Table;g=meta.k8s.io;v={self.version}"


def requested_table(request: Request) -> TableForm | None:
    """Return the table format that the client requested, or None if it wants no table. Raises BadRequest."""
    if not (version := _table_version(request.headers.get("accept", ""))):
        return None
    requested = request.query.text("includeObject") or IncludeObject.METADATA.value
    try:
        return TableForm(IncludeObject(requested), version)
    except ValueError:
        raise BadRequest(f"includeObject={requested[:40]}: must be None, Metadata or Object") from None


def check_no_table_required(request: Request) -> None:
    """Raise HttpError if the client only accepts tables. Call this for responses that have no table form."""
    if all(map(_table_version, request.headers.get("accept", "").split(","))):
        raise HttpError(406, "NotAcceptable", "this response cannot be a table: accept application/json as well")


def table(
    kind: Kind, objects: Iterable[Object], meta: ListMeta, form: TableForm, now: dt.datetime, with_columns: bool = True
) -> bytes:
    """Return a table as JSON.

    ``with_columns`` is False after the first event of a watch, because the client already has the columns.
    """
    rows = [_row(kind, obj, form, now) for obj in objects]
    return _encode(form, meta, _definitions(kind) if with_columns else [], rows)


async def list_table(
    kind: Kind, stored: Sequence[StoredObject], meta: ListMeta, form: TableForm, now: dt.datetime
) -> bytes:
    """Return a list as a table, yielding to other tasks between batches."""
    rows: list[dict[str, Any]] = []
    for start in range(0, len(stored), _BATCH_ROWS):
        if start:
            await trio.lowlevel.checkpoint()
        rows += [_row(kind, each.obj, form, now) for each in stored[start : start + _BATCH_ROWS]]
    return _encode(form, meta, _definitions(kind), rows)


def bookmark(obj: Object, form: TableForm) -> bytes:
    """Return a table that only carries the metadata of a BOOKMARK."""
    row: dict[str, Any] = {
        "cells": [],
        "object": _metadata_only(obj, form) if form.include is not IncludeObject.OBJECT else _raw(obj),
    }
    return _encode(form, ListMeta(resource_version=obj.metadata.resource_version), [], [row])


def _encode(form: TableForm, meta: ListMeta, definitions: list[dict[str, Any]], rows: list[dict[str, Any]]) -> bytes:
    return msgspec.json.encode(
        {
            "kind": "Table",
            "apiVersion": f"meta.k8s.io/{form.version}",
            "metadata": meta,
            "columnDefinitions": definitions,
            "rows": rows,
        }
    )


def _definitions(kind: Kind) -> list[dict[str, Any]]:
    return [
        {
            "name": column.name,
            "type": column.type,
            "format": column.format,
            "description": column.description,
            "priority": column.priority,
        }
        for column in (kind.columns)
    ]


def _row(kind: Kind, obj: Any, form: TableForm, now: dt.datetime) -> dict[str, Any]:
    row: dict[str, Any] = {"cells": kind.row(obj, now)}
    if form.include is IncludeObject.METADATA:
        row["object"] = _metadata_only(obj, form)
    elif form.include is IncludeObject.OBJECT:
        row["object"] = _raw(obj)
    return row


def _metadata_only(obj: Object, form: TableForm) -> dict[str, Any]:
    return {"kind": "PartialObjectMetadata", "apiVersion": f"meta.k8s.io/{form.version}", "metadata": obj.metadata}


def _raw(obj: Object) -> msgspec.Raw:
    return msgspec.Raw(codec.encode(obj))


def _table_version(accept: str) -> str:
    """Return the first version in which the client accepts a table, or ""."""
    offered = meta_media_types(accept) if "Table" in accept else ()
    return next(
        (version for name, kind, version in offered if (name, kind) == (JSON, "Table") and version in META_VERSIONS), ""
    )
