"""Define the protobuf messages of Kubernetes' objects: the number of each field, its name in JSON and its type.

Each file has one text for a version of an API group, with an entry for each message: its name, then for each field the
number, the name in JSON and the type. A type is ``text``, ``integer``, ``number``, ``flag``, ``bytes``, ``json`` (a
JSON text), ``Quantity``, ``IntOrString``, ``Time``, ``MicroTime``, or a message of the same text, of the core group or
of meta/v1. ``*`` before a type means repeated, ``{}`` around it a map from texts. ``?`` after it means that encoders
send the field only when it was set, so that its zero has a meaning; other fields they always send. ``+`` before a name
means that JSON has the message's fields in place of the field; ``=`` means that JSON has the field's value in place of
its message.

The texts describe Kubernetes 1.37. ``tests/unit/master/apiserver/formats/test_protobuf_schema.py`` compares them with
the types inside kubectl, and so names what a newer version has added. Source: generated.proto of the packages.
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from functools import cache
from typing import NamedTuple

from orchestr8.master.apiserver.formats.protobuf_schema import core, drivers, groups, workloads

META = "meta.k8s.io/v1"
CORE = "v1"
SCALAR_TYPES = frozenset(
    {"text", "integer", "number", "flag", "bytes", "json", "Quantity", "IntOrString", "Time", "MicroTime"}
)

_MODULES = (core, drivers, groups, workloads)
VERSIONS = frozenset(version for part in _MODULES for version in part.TABLES)


class ProtobufField(NamedTuple):
    """Describe one field. ``api_version`` is the version whose texts define the message ``type``, "" for a scalar."""

    name: str
    type: str
    api_version: str
    repeated: bool
    map: bool
    inline: bool
    instead: bool
    optional: bool


def api_version_of(api_version: str, name: str) -> str:
    """Return the version whose texts define ``name`` when ``api_version`` uses it; "" for an unknown message."""
    return next((home for home in (api_version, CORE, META) if home in VERSIONS and name in message_texts(home)), "")


@cache
def message_fields(home: str, name: str) -> Mapping[int, ProtobufField]:
    """Return the fields of a message by number. Raises KeyError for one that ``api_version`` does not define."""
    fields: dict[int, ProtobufField] = {}
    for number, json_name, form in (each.split() for each in message_texts(home)[name].split(",") if each.strip()):
        type_name = form.strip("*{}?")
        fields[int(number)] = ProtobufField(
            name=json_name.lstrip("+="),
            type=type_name,
            api_version="" if type_name in SCALAR_TYPES else api_version_of(home, type_name),
            repeated=form[0] == "*",
            map=form[0] == "{",
            inline=json_name[0] == "+",
            instead=json_name[0] == "=",
            optional=form[-1] == "?",
        )
    return fields


@cache
def message_texts(home: str) -> Mapping[str, str]:
    """Return the text of each message in one of VERSIONS."""
    texts = "".join(part.TABLES.get(home, "") for part in _MODULES)
    return {name: listed for name, _, listed in (entry.partition(":") for entry in re.split(r"\n(?! )", texts)) if name}
