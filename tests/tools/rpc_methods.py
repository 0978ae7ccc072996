"""Generate the method table of wire-protocol.md from the RPC declarations: ``python -m tests.tools.rpc_methods``."""

from __future__ import annotations

import importlib
import re
from collections.abc import Iterator
from pathlib import Path
from types import ModuleType, NoneType
from typing import NamedTuple

from msgspec import inspect

from orchestr8.rpc.methods import Empty, RpcDeclaration, RpcStream
from orchestr8.rpc.service import MASTERS, NODES, PUBLIC
from tests import ROOT

PAGE = ROOT / "docs" / "development" / "design" / "wire-protocol.md"

_DECLARATION = re.compile(r"^(\w+) = Rpc(?:Call|Stream)\[", re.MULTILINE)
_TABLE = re.compile(r"^\| method \| .*\n(?:\|.*\n)+", re.MULTILINE)
_CALLERS = {PUBLIC: "anyone", NODES: "nodes", MASTERS: "masters"}
_SCALARS = {inspect.NoneType: "nil", inspect.AnyType: "any"}


class Declared(NamedTuple):
    """A declaration, and its source file relative to the repository root."""

    method: RpcDeclaration
    file: Path


def search_source(pattern: re.Pattern[str]) -> Iterator[tuple[Path, ModuleType, str]]:
    """Yield the pattern's group for each match in the source, with the file and its imported module."""
    for path in sorted((ROOT / "orchestr8").rglob("*.py")):
        for found in pattern.findall(path.read_text()):
            file = path.relative_to(ROOT)
            yield file, importlib.import_module(".".join(file.with_suffix("").parts)), found


def declarations() -> list[Declared]:
    return [Declared(getattr(module, name), file) for file, module, name in search_source(_DECLARATION)]


def text() -> str:
    """Return the page with an up-to-date table."""
    ordered = sorted(declarations(), key=lambda each: (list(_CALLERS).index(each.method.role), each.method.name))
    head = "| method | callers | params | the caller sends | the caller receives |\n|---|---|---|---|---|\n"
    before, after = _TABLE.split(PAGE.read_text())
    return before + head + "".join(map(_row, ordered)) + after


def _row(declared: Declared) -> str:
    method, is_stream = declared.method, isinstance(declared.method, RpcStream)
    params, *sent, received = (codec.shape for codec in method.codecs)
    messages = ["" if is_stream and each is NoneType else _cell(each) for each in (*sent, received)]
    name = f"[`{method.name}`](../../../{declared.file})" + (" (stream)" if is_stream else "")
    cells = [name, _CALLERS[method.role], _cell(params), *([] if is_stream else [""]), *messages]
    return f"| {' | '.join(cells)} |\n"


def _cell(shape: object) -> str:
    described = _describe(inspect.type_info(shape))
    allows_empty = Empty in (shape, *getattr(shape, "__args__", ()))
    return f"`{described.replace('nil', '{}') if allows_empty else described}`"


def _describe(shape: inspect.Type) -> str:
    """Describe a type in its wire form, down to the keys of the first map with fixed keys."""
    match shape:
        case inspect.Metadata():
            return _describe(shape.type)
        case inspect.UnionType():
            return " or ".join(map(_describe, shape.types))
        case inspect.StructType() | inspect.TypedDictType():
            keys = [field.encode_name + ("" if field.required else "?") for field in shape.fields]
            if getattr(shape, "tag", None):
                keys.insert(0, f'{shape.tag_field}: "{shape.tag}"')
            return f"[{', '.join(keys)}]" if getattr(shape, "array_like", False) else f"{{{', '.join(keys)}}}"
        case inspect.CollectionType():
            return f"[{_describe(shape.item_type)}, ...]"
        case inspect.TupleType():
            return f"[{', '.join(map(_describe, shape.item_types))}]"
        case inspect.DictType():
            return f"{{NAME: {_describe(shape.value_type)}}}"
    return _SCALARS.get(type(shape)) or type(shape).__name__.removesuffix("Type").lower()


if __name__ == "__main__":
    PAGE.write_text(text())
