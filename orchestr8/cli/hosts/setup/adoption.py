"""Handover of a cluster created by `orchestr8 up` to the systemd units. Its pods keep running.

`up` and the units use the same state directories and certificates. Only the settings differ: `up` computes them at each
start, while the units read them from /etc/orchestr8. Every step is idempotent.
"""

from __future__ import annotations

import os
import select
import signal
from pathlib import Path
from typing import Any

import msgspec

from orchestr8 import config
from orchestr8.cli.hosts.local import units
from orchestr8.cli.output.failures import TIMED_OUT, Failure
from orchestr8.cli.output.wrapping import echo
from orchestr8.master.state import lock
from orchestr8.pki import certificates, files
from orchestr8.util.descriptors import closing_fd
from orchestr8.util.settings_sources import as_toml, read_file
from orchestr8.worker import lifecycle

_DROP_IN = "15-up.toml"
_STOP_SECONDS = 300
# `master init` or the units choose these settings themselves.
_EXCLUDED_SETTINGS = ("name", "address", "joined_address", "data_dir", "masters", "podman_socket")
_Sections = dict[str, dict[str, Any]]


def was_created_by_up(settings: config.MasterSettings, data_dir: Path) -> bool:
    """Return whether the master in ``data_dir`` belongs to `orchestr8 up`. ``settings`` come from its files."""
    if (data_dir / config.UP_FILE).exists():
        return True
    if settings.members or files.load_authority(data_dir / "pki") is None:
        return False
    # In 0.1.0, `up` left no record. Unlike `master init` and `join`, it wrote no settings either.
    has_worker = files.load_identity(data_dir.with_name("worker") / "pki") is not None
    return not config.load_worker().worker.masters and (has_worker or not (data_dir / "raft").exists())


def keep_settings() -> None:
    """Write the settings that `up` got from its command line or environment, such as the pod network, to drop-ins."""
    for role, current in (("master", config.load_master(environ={})), ("worker", config.load_worker(environ={}))):
        if changed := changed_settings(_saved_settings(role), msgspec.to_builtins(current)):
            path = config.CONFIG_DIR / f"{role}.d" / _DROP_IN
            kept = read_file(path) if path.exists() else {}
            sections = kept | {name: kept.get(name, {}) | values for name, values in changed.items()}
            files.write_private(path, as_toml("Settings that `orchestr8 up` ran with.", sections).encode(), mode=0o644)
            echo(f"settings of `orchestr8 up` written to {path}")


def changed_settings(saved: _Sections, current: _Sections) -> _Sections:
    """Return the saved settings that the units would otherwise lose."""
    changed: _Sections = {}
    for section in saved.keys() - {"members", "log"}:
        for key, value in saved[section].items():
            present = current.get(section, {}).get(key)
            if key not in _EXCLUDED_SETTINGS and value != (list(present) if isinstance(present, tuple) else present):
                changed.setdefault(section, {})[key] = value
    return dict(sorted(changed.items()))


def saved_address(role: str) -> str:
    """Return the address that `up` used for this role, or "" if it is unknown or follows the host's address."""
    return str(_saved_settings(role).get(role, {}).get("address", ""))


def node_name() -> str:
    """Return the name of the node that has the pods and volumes, or "" if `up` was interrupted before naming it."""
    identity = files.load_identity(config.STATE_DIR / "worker" / "pki")
    return certificates.read(identity.certificate_pem).name.rpartition(":")[2] if identity else ""


def stop_up() -> None:
    """Stop `up` if it is running, and remove its records. Raises Failure."""
    data_dir, worker = config.STATE_DIR / "master", config.load_worker().worker
    pid = lifecycle.running_pid(Path(worker.run_dir))
    if lock.is_held(data_dir) and not units.main_pid("master"):
        if not pid or pid == units.main_pid("worker"):
            hint = "stop it with Ctrl-C (its pods keep running), then repeat this command"
            raise Failure(f"a master that systemd did not start is running on {data_dir}", hint, 4)
        echo(f"stopping `orchestr8 up` (process {pid}); its pods keep running")
        _terminate(pid)
    for role in reversed(units.ROLES):
        (config.STATE_DIR / role / config.UP_FILE).unlink(missing_ok=True)


def _terminate(pid: int) -> None:
    try:
        process = os.pidfd_open(pid)
    except ProcessLookupError:
        return
    with closing_fd(process):
        signal.pidfd_send_signal(process, signal.SIGTERM)
        if not select.select([process], [], [], _STOP_SECONDS)[0]:
            hint = "stop it, then repeat this command"
            raise Failure(f"`orchestr8 up` (process {pid}) did not stop within {_STOP_SECONDS} s", hint, TIMED_OUT)


def _saved_settings(role: str) -> _Sections:
    path = config.STATE_DIR / role / config.UP_FILE
    return read_file(path) if path.exists() else {}
