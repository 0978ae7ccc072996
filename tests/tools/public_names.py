"""Print the public Python interface of the orchestr8 on ``sys.path``, one name per line with its parameters.

The interface is ``orchestr8.client`` and the object classes of ``orchestr8.api``. To record a release:

    SOURCE=$(mktemp -d) && git archive COMMIT orchestr8 | tar -x -C $SOURCE
    python tests/tools/public_names.py $SOURCE > tests/unit/client/released/COMMIT.txt
"""

from __future__ import annotations

import ast
import inspect
import pkgutil
import sys
from collections.abc import Iterator
from importlib import import_module
from pathlib import Path
from types import ModuleType
from typing import Any


def _modules(package: str) -> Iterator[ModuleType]:
    root = import_module(package)
    yield root
    for module in pkgutil.walk_packages(root.__path__, f"{package}."):
        yield import_module(module.name)


def _defined_names(module: ModuleType) -> list[str]:
    """Return the public names that a module defines or lists in ``__all__``, without those that it only imports."""
    names = set(getattr(module, "__all__", ()))
    for node in ast.parse(Path(module.__file__ or "").read_text()).body:
        if isinstance(node, ast.ClassDef | ast.FunctionDef | ast.AsyncFunctionDef):
            names.add(node.name)
        elif isinstance(node, ast.Assign | ast.AnnAssign):
            targets = node.targets if isinstance(node, ast.Assign) else [node.target]
            names.update(target.id for target in targets if isinstance(target, ast.Name) and target.id.isupper())
    return sorted(name for name in names if not name.startswith("_") and len(name) > 1)


def _parameters(function: Any) -> str:
    """Return a parameter list without annotations. A default that is not a literal is written as ``...``."""
    parameters = []
    for each in inspect.signature(function).parameters.values():
        is_literal = each.default is each.empty or isinstance(each.default, str | bytes | int | float | tuple | None)
        parameters.append(each.replace(annotation=each.empty, default=each.default if is_literal else ...))
    return str(inspect.Signature(parameters))


def _describe_client(name: str, value: Any) -> Iterator[str]:
    try:
        yield f"{name}{_parameters(value)}"
    except (TypeError, ValueError):  # a constant, a property, or an exception class with the built-in constructor
        yield name
    if inspect.isclass(value):
        for member, item in vars(value).items():
            if not member.startswith("_") and (inspect.isfunction(item) or isinstance(item, property)):
                yield from _describe_client(f"{name}.{member}", item)


def public_names() -> Iterator[str]:
    client = import_module("orchestr8.client")
    base = next(cls for cls in import_module("orchestr8.api.meta").Object.__mro__ if cls.__module__.endswith(".fields"))
    for module in _modules("orchestr8.client"):
        for name in _defined_names(module) if module is not client else ():
            yield from _describe_client(f"{module.__name__}:{name}", getattr(module, name))
    class_names = set()
    for module in _modules("orchestr8.api"):
        for name in _defined_names(module):
            cls = getattr(module, name)
            if inspect.isclass(cls) and issubclass(cls, base):
                class_names.add(name)
                fields = cls.__struct_fields__ if cls.__module__ == module.__name__ else ()
                yield f"{module.__name__}:{name}" + (f"{{{', '.join(fields)}}}" if fields else "")
    for name in sorted({*getattr(client, "__all__", ()), *class_names}):
        if hasattr(client, name):
            yield f"orchestr8.client:{name}"


if __name__ == "__main__":
    sys.path[0] = sys.argv[1]
    assert Path(import_module("orchestr8").__file__ or "").is_relative_to(sys.argv[1])
    print("\n".join(public_names()))
