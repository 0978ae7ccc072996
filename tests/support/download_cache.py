"""The cache of the downloads that tests use. Setup targets fill it, because the tests have no network."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from pathlib import Path

from bundle.build_support import Cache
from tests import ROOT
from tests.support.isolation import require_network


class _SetupCache(Cache):
    def download(self, kind: str, inputs: Iterable[bytes], make: Callable[[Path], None]) -> Path:
        def make_if_connected(directory: Path) -> None:
            require_network(kind, "vm-images ONLY=arm64" if "aarch64" in kind else "test-packages install-packages")
            make(directory)

        return super().download(kind, inputs, make_if_connected)


CACHE = _SetupCache(ROOT / ".tmp/dist/downloads", ROOT / ".tmp/dist/results")
