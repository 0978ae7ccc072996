"""Frees the parts of loaded code that only a reader needs. A daemon's state then reuses their memory."""

from __future__ import annotations

import gc
import sys
from types import FunctionType, ModuleType


def discard_code_metadata() -> None:
    """Discard the docstrings of modules and functions, the annotations of functions, and cached directory listings.

    Unlike ``python -OO``, this keeps assertions, and the docstrings of classes, from which OpenAPI descriptions come.
    Objects that ``gc.freeze`` has hidden are not affected.
    """
    for each in gc.get_objects():
        if type(each) is FunctionType and not _is_standard(each.__module__ or ""):
            each.__annotations__ = None  # type: ignore[assignment]  # it reads as an empty dict afterwards
            _discard_docstring(each)
        elif type(each) is ModuleType and not _is_standard(each.__name__):
            each.__doc__ = ""
    sys.path_importer_cache.clear()
    gc.collect()  # a decorator that adds slots leaves the original class behind


def _is_standard(module: str) -> bool:
    """The standard library keeps its docstrings, because importing email.policy reads those of its base classes."""
    return module.partition(".")[0] in sys.stdlib_module_names


def _discard_docstring(function: FunctionType) -> None:
    if docstring := function.__doc__:
        function.__doc__ = ""
        code = function.__code__
        if code.co_consts and code.co_consts[0] is docstring:
            function.__code__ = code.replace(co_consts=("", *code.co_consts[1:]))
