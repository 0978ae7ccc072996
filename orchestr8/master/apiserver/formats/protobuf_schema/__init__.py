"""Protobuf schemas of Kubernetes objects: the number, JSON name and type of each field.

Each API group version has a table in this directory, named GROUP_VERSION.txt. An entry consists of the message name,
followed by each field's number, JSON name and type. A type is ``text``, ``integer``, ``number``, ``flag``, ``bytes``,
``json`` (JSON text), ``Quantity``, ``IntOrString``, ``Time``, ``MicroTime``, or a message from the same table, the core
group or meta/v1. The modifiers are:

- ``*type``: a repeated field.
- ``{type}``: a map with string keys.
- ``type?``: encoders only send the field if it is set, so its zero value is meaningful. Other fields are always sent.
- ``+name``: in JSON, the message's fields are inlined in place of this field.
- ``=name``: in JSON, this field's value replaces the enclosing message.

The tables describe Kubernetes 1.37. ``tests/unit/master/apiserver/formats/test_protobuf_schema.py`` compares them with
the types compiled into kubectl, and reports what a newer version has added.

Source: generated.proto of the Kubernetes API packages.
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from functools import cache
from pathlib import Path
from typing import NamedTuple

META = "meta.k8s.io/v1"
CORE = "v1"
SCALAR_TYPES = frozenset(
    {"text", "integer", "number", "flag", "bytes", "json", "Quantity", "IntOrString", "Time", "MicroTime"}
)

_TABLES = {path.stem.replace("_", "/"): path.read_text() for path in Path(__file__).parent.glob("*.txt")}
VERSIONS = frozenset(_TABLES)


class ProtobufField(NamedTuple):
    """One field of a message. ``api_version`` names the table that defines ``type``, or is "" for a scalar."""

    name: str
    type: str
    api_version: str
    repeated: bool
    map: bool
    inline: bool
    instead: bool
    optional: bool


def api_version_of(api_version: str, name: str) -> str:
    """Return the version whose table defines ``name`` as used by ``api_version``, or "" for an unknown message."""
    return next(
        (
            schema_version
            for schema_version in (api_version, CORE, META)
            if schema_version in VERSIONS and name in message_texts(schema_version)
        ),
        "",
    )


@cache
def message_fields(schema_version: str, name: str) -> Mapping[int, ProtobufField]:
    """Return a message's fields by number. Raises KeyError if ``schema_version`` does not define the message."""
    fields: dict[int, ProtobufField] = {}
    for number, json_name, form in (
        each.split() for each in message_texts(schema_version)[name].split(",") if each.strip()
    ):
        type_name = form.strip("*{}?")
        fields[int(number)] = ProtobufField(
            name=json_name.lstrip("+="),
            type=type_name,
            api_version="" if type_name in SCALAR_TYPES else api_version_of(schema_version, type_name),
            repeated=form[0] == "*",
            map=form[0] == "{",
            inline=json_name[0] == "+",
            instead=json_name[0] == "=",
            optional=form[-1] == "?",
        )
    return fields


@cache
def message_texts(schema_version: str) -> Mapping[str, str]:
    """Return the table entry of each message in one of VERSIONS."""
    texts = _TABLES.get(schema_version, "")
    return {name: listed for name, _, listed in (entry.partition(":") for entry in re.split(r"\n(?! )", texts)) if name}
