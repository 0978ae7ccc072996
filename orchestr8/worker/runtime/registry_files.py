"""Write the files that tell Podman which registries to trust. Our files are recognised by their names.

They are where an operator's own ``podman pull`` reads them, too. Files of an earlier process are found by name and
replaced. Source: containers-certs.d(5), containers-registries.conf.d(5).
"""

from __future__ import annotations

import json
from pathlib import Path

from orchestr8.worker.runtime.image_store import RegistryTrust

_AUTHORITY = "orchestr8.crt"
_DROP_IN = "90-orchestr8.conf"
_HEAD = "# Written by orchestr8 from the ClusterSettings (spec.registries); what you change here is lost.\n"


class RegistryFiles:
    """Write and remove our files below /etc/containers."""

    def __init__(self, folder: Path = Path("/etc/containers")) -> None:
        self._certificates = folder / "certs.d"
        self._drop_in = folder / "registries.conf.d" / _DROP_IN

    def set(self, trust: RegistryTrust) -> bool:
        """Write the files. Return whether the drop-in has changed, which Podman's service reads only when told to."""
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
        was_there = self._drop_in.exists()
        self._drop_in.unlink(missing_ok=True)
        return was_there


def _write(path: Path, text: str) -> bool:
    """Write the file, and return whether it has changed.

    The file is replaced as a whole, so that nobody reads half of it.
    """
    if path.is_file() and path.read_text() == text:
        return False
    path.parent.mkdir(parents=True, exist_ok=True)
    fresh = path.with_name(f".{path.name}.new")  # programs that read the folder ignore files with this ending
    fresh.write_text(text)
    fresh.replace(path)
    return True
