"""The layout of a release's unpacked tree, and the location of the running program's tree. Cheap to import."""

from __future__ import annotations

from pathlib import Path

COMMAND = "bin/orchestr8"
KUBECTL = "bin/kubectl"
RESTIC = "bin/restic"
HELM = "bin/helm"
FILE = "orchestr8"  # the release file itself, kept so that it can be sent to other hosts
TRUSTED_KEYS = "share/trusted-keys"
LIBRARIES = "lib"
LOADER = "libexec/orchestr8"  # glibc's loader; `ps` and `top` name a process after it
INTERPRETER = "libexec/python3"
PACKAGES = "lib/python3.11"  # the standard library, the dependencies and orchestr8


def running_tree() -> Path | None:
    """Return the tree that this program is running from, or None in a virtual environment or a clone."""
    packages = Path(__file__).resolve().parents[2]
    tree = packages.parent.parent
    return tree if packages == tree / PACKAGES and (tree / LOADER).exists() else None


def running_file() -> Path | None:
    """Return the release file that this program came from, or None in a virtual environment or a clone."""
    tree = running_tree()
    return tree / FILE if tree else None
