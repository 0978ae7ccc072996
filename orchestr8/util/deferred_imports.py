"""Loads rarely used modules on their first use, so that a cluster pays only for the code that it runs.

Code imports these modules as usual. Within ``deferred_imports``, it gets a placeholder for such a module, and a stub
for each of the module's plain functions. The module loads when a stub is called or any other name is read. Importing a
class or constant by name is therefore correct, but loads the module immediately. See design/idle-cost.md.
"""

from __future__ import annotations

import importlib
import sys
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager
from pathlib import Path
from types import ModuleType
from typing import Any

# These are self-contained. If pip replaces one under a running daemon, the new version is still consistent in itself.
RARELY_USED = (
    "asyncio",  # imported by structlog, and never used
    "configparser",
    "difflib",
    "email.policy",
    "email.utils",
    "html",
    "idna",
    "jsonpatch",
    "jsonpointer",
    "sqlite3",
    "statistics",
    "tarfile",
    "wsproto",
    "xml.etree.ElementTree",
    "yaml",
    "zoneinfo",
)
# Parts of libraries that we never use, and that their package imports only to export their names.
ONLY_EXPORTED = (
    "charset_normalizer.api",
    "charset_normalizer.legacy",
    "charset_normalizer.models",
    "charset_normalizer.utils",
    "cryptography.hazmat.primitives.serialization.ssh",
    "jwt.jwks_client",  # imports urllib.request, http.client and email
    "structlog.stdlib",
    "structlog.testing",
    "trio._dtls",
)


class _Placeholder(ModuleType):
    """Stands in for a module. Unlike importlib's LazyLoader, it survives an ``import`` statement and is thread-safe."""

    def __getattr__(self, name: str) -> Any:
        module = self.__name__
        if name == "__path__" and "." in module:  # every ``from ... import`` asks, and no subpackage is deferred
            raise AttributeError(name)
        if sys.modules.get(module) is self and module in ONLY_EXPORTED and not name.startswith("_"):
            value = _create_stub(module, name, is_async=False)
        elif sys.modules.get(module, self) is self and (source := _find_function(module, name)):
            value = _create_stub(module, name, is_async=source.startswith("async"))
        else:
            value = getattr(_load(module), name)
        setattr(self, name, value)
        return value


@contextmanager
def deferred_imports(names: Iterable[str] = (*RARELY_USED, *ONLY_EXPORTED)) -> Iterator[None]:
    """Give placeholders to the code that imports these modules during the block."""
    placeholders = {name: _Placeholder(name) for name in names if name not in sys.modules}
    sys.modules.update(placeholders)
    try:
        for name, placeholder in placeholders.items():
            package, _, attribute = name.rpartition(".")
            if package and name in RARELY_USED:  # libraries write ``import email.utils``, which needs the attribute
                setattr(importlib.import_module(package), attribute, placeholder)
        yield
    finally:
        for name in placeholders:
            _unregister(name)


async def load_in_thread(name: str) -> None:
    """Import a module without blocking the event loop. Like an ``import`` statement, this cannot be cancelled."""
    import trio  # most commands never need it

    with trio.CancelScope(shield=True):
        await trio.to_thread.run_sync(_load, name)


def _find_function(module: str, name: str) -> str:
    """Return the source of a submodule's function, or "" if there is none that a stub can stand in for.

    The preceding blank line rules out a decorator, which could turn the function into something else.
    """
    package, _, below = module.partition(".")
    if not below:
        return ""
    try:
        source = Path(sys.modules[package].__path__[0], f"{below.replace('.', '/')}.py").read_text(encoding="utf-8")
    except OSError:
        return ""  # the import reports it
    for keyword in ("def", "async def"):
        if (start := source.find(f"\n\n{keyword} {name}(")) >= 0:
            function = source[start:].lstrip().partition("\n\n\n")[0]
            return "" if keyword == "async def" and " yield" in function else function
    return ""


def _create_stub(module: str, name: str, *, is_async: bool) -> Callable[..., Any]:
    function: Callable[..., Any] | None = None

    def call(*arguments: Any, **keywords: Any) -> Any:
        nonlocal function
        if function is None:
            function = getattr(_load(module), name)
        return function(*arguments, **keywords)

    async def call_async(*arguments: Any, **keywords: Any) -> Any:
        if function is None:
            await load_in_thread(module)
        return await call(*arguments, **keywords)

    stub = call_async if is_async else call
    stub.__module__, stub.__name__, stub.__qualname__ = module, name, name
    return stub


def _load(name: str) -> ModuleType:
    _unregister(name)
    return importlib.import_module(name)


def _unregister(name: str) -> None:
    if isinstance(sys.modules.get(name), _Placeholder):
        del sys.modules[name]
