"""Writes the files that configure which registries Podman trusts.

They are in the standard locations, so an operator's own ``podman pull`` reads them too. Our files have fixed names, by
which those of an earlier process are found and replaced. Source: containers-certs.d(5),
containers-registries.conf.d(5).
"""

from __future__ import annotations

import json
from pathlib import Path

from orchestr8.util.atomic_files import replace_file
from orchestr8.worker.runtime.image_store import RegistryTrust

_AUTHORITY = "orchestr8.crt"
_DROP_IN = "90-orchestr8.conf"
_HEAD = "# Written by orchestr8 from the ClusterSettings (spec.registries); what you change here is lost.\n"


class RegistryFiles:
    """Writes and removes our files under /etc/containers."""

    def __init__(self, directory: Path = Path("/etc/containers")) -> None:
        self._certificates = directory / "certs.d"
        self._drop_in = directory / "registries.conf.d" / _DROP_IN

    def set(self, trust: RegistryTrust) -> bool:
        """Write the files. Return whether the drop-in changed, in which case Podman's service must be reloaded."""
        for stale in self._certificates.glob(f"*/{_AUTHORITY}"):
            if stale.parent.name not in trust.authorities:
                stale.unlink(missing_ok=True)
                if not any(stale.parent.iterdir()):
                    stale.parent.rmdir()
        for host, text in trust.authorities.items():
            _write(self._certificates / host / _AUTHORITY, text)
        entries = "".join(
            f"\n[[registry]]\nlocation = {json.dumps(registry)}\ninsecure = true\n" for registry in trust.insecure
        )
        if entries:
            return _write(self._drop_in, _HEAD + entries)
        existed = self._drop_in.exists()
        self._drop_in.unlink(missing_ok=True)
        return existed


def _write(path: Path, text: str) -> bool:
    """Replace the file atomically, and return whether it changed."""
    if path.is_file() and path.read_text() == text:
        return False
    path.parent.mkdir(parents=True, exist_ok=True)
    replace_file(path, text.encode(), is_durable=False)
    return True
