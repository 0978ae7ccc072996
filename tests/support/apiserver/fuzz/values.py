"""Random objects for fuzzing, generated from the published schemas or by mutating valid objects."""

from __future__ import annotations

import copy
import re
from collections.abc import Iterator
from random import Random
from typing import Any

# Candidate string values. Many are valid in some field.
WORDS = (
    "a b web default other main w1 0 1 -1 80 99999 http metadata.name=web spec.nodeName=w1 app=web app!=a !app a=,b * "
    "registry/main:1 10.0.0.1 10.0.0.0/8 ::1 IPv4 IPv6 TCP UDP ClusterIP NodePort Local Cluster 1Gi 500m 25% 1e3 -5 "
    "All Strict Warn Ignore None Always Never true false Exists In Equal NoSchedule ReadWriteOnce Block Exact "
    "Background Foreground Orphan RollingUpdate Recreate NotOlderThan 2024-01-01T00:00:00Z 0001-01-01T00:00:00Z eA== "
    "kubernetes.io/hostname system:masters a/b/c ../.. /tmp @daily uid-default $patch delete"
)
ODD: tuple[Any, ...] = (
    *(None, True, 0, -1, 1.5, 2**31, 2**63, 10**400),
    *("", " ", "a" * 300, "ä\u2028\0", "\ud800"),
    *([], {}, [[]], [None], {"": {}}, {"$patch": "replace"}),
)
_TYPES: dict[str, Any] = {
    "object": dict,
    "array": list,
    "string": str,
    "integer": int,
    "number": (int, float),
    "boolean": bool,
}
_FORMATS = {"date-time": "2024-01-01T00:00:00Z", "byte": "eA=="}
_KNOWN_AT_MOST = 8


class Values:
    """A generator of random values. ``schemas`` holds the published schemas by name."""

    def __init__(self, rng: Random) -> None:
        self.schemas: dict[str, Any] = {}
        self._kinds: dict[tuple[str, str], dict[str, Any]] = {}
        self._rng = rng
        self._words = WORDS.split()
        self._known: dict[str, list[dict[str, Any]]] = {}
        self._said: dict[str, list[str]] = {}

    def learn(self, schemas: dict[str, Any]) -> None:
        """Add schemas by their names in an OpenAPI document."""
        self.schemas |= schemas
        for schema in schemas.values():
            for kind in schema.get("x-kubernetes-group-version-kind", ()):
                version = "/".join(filter(None, (kind["group"], kind["version"])))
                self._kinds[version, kind["kind"]] = schema

    def misfits(self, value: dict[str, Any]) -> list[str]:
        """List the differences between a response and the schema of its kind, if it has one."""
        schema = self._kinds.get((value.get("apiVersion", ""), value.get("kind", "")))
        return list(self._misfits(value, schema, "")) if schema is not None else []

    def remember(self, kind: str, value: dict[str, Any]) -> None:
        """Remember a valid object, so that later objects can copy it or reuse its values."""
        known = self._known.setdefault(kind, [])
        known.append(value)
        del known[:-_KNOWN_AT_MOST]
        for pointer, item in places(value):
            if isinstance(item, str):
                known_values = self._said.setdefault(_field(pointer), [])
                known_values.append(item)
                del known_values[:-_KNOWN_AT_MOST]

    def name(self, kind: str) -> str:
        """Return the name of an object that probably exists."""
        known = self._known.get(kind)
        if not known or self._rng.random() < 0.2:
            return self.word()
        return str(self._rng.choice(known)["metadata"]["name"])

    def object(self, kind: dict[str, str]) -> dict[str, Any]:
        """Return an object of ``kind``, which has an ``apiVersion`` and a ``kind``."""
        rng = self._rng
        known = self._known.get(kind["kind"])
        schema = self._kinds.get((kind["apiVersion"], kind["kind"]), {})
        generated = copy.deepcopy(rng.choice(known)) if known and rng.random() < 0.8 else self._of(schema, "", 6)
        value: dict[str, Any] = {**(generated if isinstance(generated, dict) else {}), **kind}
        if isinstance(meta := value.get("metadata"), dict) and rng.random() < 0.8:
            meta.pop("resourceVersion", None)
            if rng.random() < 0.3:
                meta["name"] = self.word()
        while rng.random() < 0.75:
            self._add(value, schema)
        while rng.random() < 0.3:
            self._spoil(value)
        return value

    def word(self, field: str = "") -> str:
        known_values = self._said.get(field)
        return self._rng.choice(known_values if known_values and self._rng.random() < 0.6 else self._words)

    def odd(self) -> Any:
        return copy.deepcopy(self._rng.choice(ODD))

    def _add(self, value: Any, schema: dict[str, Any]) -> None:
        """Add or replace one field, of the right type, somewhere below the first level of ``value``."""
        rng = self._rng
        first = True
        while True:
            schema = self._resolved(schema)
            if isinstance(value, list) and "items" in schema:
                if not value or rng.random() < 0.3:
                    value.append(self._of(schema["items"], "", 3))
                    return
                value, schema = rng.choice(value), schema["items"]
            elif isinstance(value, dict) and "properties" in schema:
                fields = schema["properties"]
                deeper = [name for name in sorted(value) if name in fields and isinstance(value[name], dict | list)]
                if not deeper or (not first and rng.random() < 0.3):
                    name = rng.choice(sorted(fields.keys() - value.keys()) or sorted(fields))
                    value[name] = self._of(fields[name], name, 3)
                    return
                name, first = rng.choice(deeper), False
                value, schema = value[name], fields[name]
            else:
                return

    def _spoil(self, value: Any) -> None:
        """Replace, delete or duplicate a random part of ``value``."""
        rng = self._rng
        while isinstance(value, dict | list) and value:
            key = rng.choice(sorted(value)) if isinstance(value, dict) else rng.randrange(len(value))
            inner = value[key]
            if isinstance(inner, dict | list) and inner and rng.random() < 0.8:
                value = inner
                continue
            match rng.randrange(4):
                case 0:
                    value[key] = self.odd()
                case 1:
                    value[key] = self.word()
                case 2:
                    del value[key]
                case 3 if isinstance(value, list):
                    value.append(copy.deepcopy(inner))
            return

    def _of(self, schema: dict[str, Any], name: str, depth: int, description: str = "") -> Any:
        """Return a value that fits ``schema``, for a field with this ``name`` and ``description``."""
        rng = self._rng
        description = schema.get("description", description)
        schema = self._resolved(schema)
        match schema.get("type") or schema.get("oneOf", [{}])[0].get("type"):
            case "object" if "properties" in schema:
                fields = schema["properties"]
                chosen = rng.sample(sorted(fields), min(len(fields), rng.randint(0, 6))) if depth > 0 else []
                return {field: self._of(fields[field], field, depth - 1) for field in chosen}
            case "object":
                item = schema.get("additionalProperties", {"type": "string"})
                return {self.word(): self._of(item, name, depth - 1, description) for _ in range(rng.randint(0, 2))}
            case "array":
                return [self._of(schema["items"], name, depth - 1, description) for _ in range(rng.randint(0, 2))]
            case "integer":
                return rng.choice((0, 1, 2, 80, 443, 30000, 70000, -1, 2**31 - 1))
            case "number":
                return rng.choice((0, 0.5, -1.0))
            case "boolean":
                return rng.random() < 0.5
        if schema.get("format") in _FORMATS and rng.random() < 0.9:
            return _FORMATS[schema["format"]]
        choices = re.findall(r"\b[A-Z]\w+", description)  # descriptions list the allowed values
        return rng.choice(choices) if choices and rng.random() < 0.5 else self.word(name)

    def _misfits(self, value: Any, schema: dict[str, Any], path: str) -> Iterator[str]:
        schema = self._resolved(schema)
        types = [each["type"] for each in (schema, *schema.get("oneOf", ())) if "type" in each]
        if types and not any(isinstance(value, _TYPES[each]) for each in types):
            yield f"{path}: {value!r} is no {' or '.join(types)}"
        elif isinstance(value, dict):
            fields = schema.get("properties", {})
            yield from (f"{path}.{name} is missing" for name in schema.get("required", ()) if name not in value)
            if fields:
                yield from (f"{path}.{name} is not published" for name in value.keys() - fields.keys())
            for name, inner in value.items():
                yield from self._misfits(
                    inner, fields.get(name) or schema.get("additionalProperties", {}), f"{path}.{name}"
                )
        elif isinstance(value, list):
            for inner in value:
                yield from self._misfits(inner, schema.get("items", {}), f"{path}[]")

    def _resolved(self, schema: dict[str, Any]) -> dict[str, Any]:
        schema = next(iter(schema.get("allOf", ())), schema)
        return self.schemas[schema["$ref"].rpartition("/")[2]] if "$ref" in schema else schema


def places(value: Any, pointer: str = "") -> Iterator[tuple[str, Any]]:
    """Yield every JSON pointer into ``value`` and the value there."""
    yield pointer, value
    inside = value.items() if isinstance(value, dict) else enumerate(value) if isinstance(value, list) else ()
    for key, inner in inside:
        yield from places(inner, f"{pointer}/{str(key).replace('~', '~0').replace('/', '~1')}")


def _field(pointer: str) -> str:
    """Return the last name in a pointer: ``/spec/accessModes/0`` -> ``accessModes``."""
    return next((part for part in reversed(pointer.split("/")) if not part.isdigit()), "")
