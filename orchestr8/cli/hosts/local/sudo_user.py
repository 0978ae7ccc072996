"""A kubeconfig for the user who ran a setup command with sudo, so that later commands work without sudo."""

from __future__ import annotations

import codecs
import os
import pwd
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import Any

from orchestr8.cli.access.local_master import kubeconfig_hints
from orchestr8.cli.output import printing
from orchestr8.client.access import default_kubeconfig
from orchestr8.errors import ConfigError
from orchestr8.pki import kubeconfig_file


def share_kubeconfig(document: dict[str, Any], root_path: Path, lineage: Sequence[bytes] = ()) -> list[str]:
    """Add the cluster to the sudo user's default kubeconfig, and return the lines that report it.

    Nothing is written without sudo, or if root's copy went to ``root_path`` because the user chose that file.
    """
    if root_path != default_kubeconfig():
        return []
    try:
        with acting_as_sudo_user() as path:
            if path is None:
                return []
            return kubeconfig_hints(kubeconfig_file.merge_into_file(path, document, lineage=lineage), path)
    except (ConfigError, OSError) as error:
        printing.print_warnings([f"your own kubeconfig was not changed ({error}): run orchestr8 with sudo"])
        return []


@contextmanager
def acting_as_sudo_user() -> Iterator[Path | None]:
    """Take the sudo user's file permissions and yield that user's kubeconfig, or None if there is no second file.

    Root must not follow links in a directory that another user controls. The permissions apply to the whole process,
    so no other thread may use files meanwhile.
    """
    user = _sudo_user()
    if user is None or Path(user.pw_dir) == Path.home() or not Path(user.pw_dir).is_dir():
        yield None
        return
    codecs.lookup("utf-8-sig")  # loaded on first use, from a directory that the user may be unable to read
    group, groups = os.getegid(), os.getgroups()
    try:
        os.setgroups(os.getgrouplist(user.pw_name, user.pw_gid))
        os.setegid(user.pw_gid)
        os.seteuid(user.pw_uid)
        yield Path(user.pw_dir) / ".kube" / "config"
    finally:
        os.seteuid(0)
        os.setegid(group)
        os.setgroups(groups)


def _sudo_user() -> pwd.struct_passwd | None:
    try:
        uid = int(os.environ.get("SUDO_UID", "0"))
        return pwd.getpwuid(uid) if uid and os.geteuid() == 0 else None
    except (KeyError, ValueError):
        return None
