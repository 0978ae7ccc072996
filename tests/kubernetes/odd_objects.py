"""Generate unusual objects by changing one field of a valid object, for each field in kube-apiserver's schemas."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

from tests.kubernetes.comparison import Kubernetes

Schema = dict[str, Any]
_TEXTS = ("", "a", "A_b", " a b: ", "/a", "../a", "a.b/c", "10.1.2.3", "010.1.2.3", "10.1.2.3/8", "a" * 300)
_NUMBERS = (0, 1, -1, 70_000, 2**31 - 1)
_BY_NAME: dict[str, tuple[Any, ...]] = {
    "Quantity": ("1", 0, "0.5", "1500m", "-1", "0.0001", "1e3", " 1Gi ", "1.5Gi", "100Ei"),
    "IntOrString": (80, 0, -1, 70_000, "", "a", "80", "0%", "50%", "200%"),
    "Time": ("2026-01-01T00:00:00Z", "2026-01-01T02:00:00.5+02:00"),
    "MicroTime": ("2026-01-01T00:00:00.000000Z", "2026-01-01T02:00:00.500000+02:00"),
    "RawExtension": ({"a": 1}, {}),
    "JSON": (1, {}),
}
_KEYS = ("a", "cpu", "memory", "storage", "example.com/a", "hugepages-2Mi", "A b")


class Schemas:
    """The schemas that kube-apiserver publishes for one group and version."""

    def __init__(self, kubernetes: Kubernetes, api_version: str) -> None:
        prefix = "apis" if "/" in api_version else "api"
        self._by_name = kubernetes.ask("GET", f"/openapi/v3/{prefix}/{api_version}").value["components"]["schemas"]

    def variants(self, kind: str, valid: dict[str, Any], skip: tuple[str, ...]) -> Iterator[tuple[str, dict[str, Any]]]:
        """Yield each change, as ``path=value``, and the changed object. Paths with a suffix in ``skip`` are omitted."""
        name = next(name for name in self._by_name if name.endswith(f".{kind}"))
        for change, value in self._variants({"$ref": name}, valid, "", (), skip):
            yield change.removeprefix("."), value

    def _variants(
        self, schema: Schema, valid: Any, path: str, above: tuple[str, ...], skip: tuple[str, ...]
    ) -> Iterator[tuple[str, Any]]:
        name, schema = self._resolve(schema)
        if path.endswith(skip) or (name and name in above):
            return
        above = (*above, name)
        if valid is None:
            valid = self._least(schema, name)
        if "properties" in schema and name not in _BY_NAME:
            if path:
                yield f"{path}={{}}", {}
            for field, below in schema["properties"].items():
                if field in valid and not f"{path}.{field}".endswith(skip):
                    yield f"{path}.{field}=null", {**valid, field: None}
                for change, value in self._variants(below, valid.get(field), f"{path}.{field}", above, skip):
                    yield change, {**valid, field: value}
        elif "items" in schema:
            first = valid[0] if valid else self._least(schema["items"])
            yield f"{path}=[]", []
            yield f"{path}=[twice]", [first, first]
            yield f"{path}=[null]", [None]
            for change, value in self._variants(schema["items"], first, f"{path}[0]", above, skip):
                yield change, [value, *valid[1:]]
        elif isinstance(items := schema.get("additionalProperties"), dict):
            for key in _KEYS:
                yield f"{path}[{key}]", {**valid, key: self._least(items)}
            key = next(iter(valid), "memory")
            for change, value in self._variants(items, valid.get(key), f"{path}[{key}]", above, skip):
                yield change, {**valid, key: value}
        else:
            for value in _scalars(schema, name):
                yield f"{path}={value!r:.30}", value

    def _least(self, schema: Schema, name: str = "") -> Any:
        """Return a minimal value: the required fields, and a name if the schema has one."""
        if not name:
            name, schema = self._resolve(schema)
        if "properties" in schema and name not in _BY_NAME:
            fields = schema["properties"]
            wanted = {*schema.get("required", ()), *(fields.keys() & {"name"})}
            return {field: self._least(fields[field]) for field in sorted(wanted)}
        if "items" in schema:
            return [self._least(schema["items"])]
        if schema.get("type") == "object" and name not in _BY_NAME:
            return {}
        return next(filter(None, _scalars(schema, name)))

    def _resolve(self, schema: Schema) -> tuple[str, Schema]:
        reference = schema.get("allOf", [schema])[0].get("$ref", "").rpartition("/")[2]
        return (reference.rpartition(".")[2], self._by_name[reference]) if reference else ("", schema)


def _scalars(schema: Schema, name: str) -> tuple[Any, ...]:
    if name in _BY_NAME:
        return _BY_NAME[name]
    match schema.get("type"), schema.get("format"):
        case "boolean", _:
            return (True, False)
        case "integer", "int64":
            return (*_NUMBERS, 2**62)
        case (("integer" | "number"), _):
            return _NUMBERS
        case "string", "byte":
            return ("eA==", "", "eA\n==\n")
        case "string", _:
            return (*schema["enum"], "", "a") if "enum" in schema else _TEXTS
    return ({"a": 1},)
