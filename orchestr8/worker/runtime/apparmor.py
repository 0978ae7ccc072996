"""The AppArmor profile of containers that specify ``RuntimeDefault`` or no profile.

Podman's own profile allows signals only between processes with exactly its name. On hosts that have a profile for the
OCI runtime (Debian 13, Ubuntu 24.04), a container with ``no_new_privs`` cannot leave that profile, so the kernel stacks
both as ``NAME//&crun``, and the container's processes can no longer signal each other. This profile forbids the same
operations as Podman's, and also recognises its stacked names. Source: apparmor.d(5).
"""

from __future__ import annotations

import contextlib
from pathlib import Path

import trio

from orchestr8.doctor import facts
from orchestr8.doctor.model import APPARMOR_PROFILE
from orchestr8.logs import get_logger
from orchestr8.util.programs import run_program

_REMOVE = Path("/sys/kernel/security/apparmor/.remove")
_LOAD_SECONDS = 120
_RETRY_SECONDS = 60
_PROFILE = f"""\
abi <abi/3.0>,

@{{runtime}} = crun runc
@{{self}} = {APPARMOR_PROFILE} {APPARMOR_PROFILE}//&@{{runtime}} @{{runtime}}//&{APPARMOR_PROFILE}

profile {APPARMOR_PROFILE} flags=(attach_disconnected,mediate_deleted) {{
  capability,
  file,
  network,
  unix,
  umount,
  deny mount,

  signal peer=@{{self}},
  signal (receive) peer={{unconfined,podman,@{{runtime}}}},
  ptrace (trace,read,tracedby,readby) peer=@{{self}},
  ptrace (tracedby,readby),

  # Of /proc, only a process's own files, and the parameters outside kernel/ or for shared memory, are writable.
  deny /proc/* w,
  deny /proc/{{[^1-9s],s[^y],sy[^s],sys[^/]}}*/** w,
  deny /proc/sys/kernel/{{?,??,[^s]**,s[^h]**,sh[^m]**}} w,
  deny /proc/{{kcore,sysrq-trigger}} rwklx,

  # Of /sys, only control groups are writable.
  deny /sys/{{[^f],f[^s],fs/[^c],fs/c[^g]}}*/** wklx,
  deny /sys/{{firmware,kernel/security,devices/virtual/powercap}}/** rwklx,
}}
"""


class DefaultProfile:
    """Keeps the profile loaded. A reboot or ``aa-remove-unknown`` removes it from the kernel."""

    def __init__(self) -> None:
        self._is_current = False  # whether this process has loaded it; another version may have different rules
        self._retry_at = 0.0
        self._loading = trio.Lock()

    async def ensure_loaded(self) -> str:
        """Return the profile's name, or "" if it cannot be loaded. Podman then applies its own, which is stricter."""
        async with self._loading:
            state = await trio.to_thread.run_sync(facts.apparmor)
            if state == "off":
                return ""
            if not (self._is_current and state == "loaded") and trio.current_time() >= self._retry_at:
                try:
                    await trio.to_thread.run_sync(_load, abandon_on_cancel=True)
                except OSError as error:
                    get_logger().error("cannot load the AppArmor profile", profile=APPARMOR_PROFILE, why=str(error))
                    self._retry_at = trio.current_time() + _RETRY_SECONDS
                else:
                    self._is_current, state = True, "loaded"
            return APPARMOR_PROFILE if state == "loaded" else ""


def unload() -> None:
    """Remove the profile from the kernel. Containers that still use it would become unconfined."""
    with contextlib.suppress(OSError):  # it is not loaded
        _REMOVE.write_text(APPARMOR_PROFILE)


def _load() -> None:
    command = [facts.apparmor_parser() or "apparmor_parser", "--replace", "--skip-cache"]
    run_program(command, seconds=_LOAD_SECONDS, stdin=_PROFILE.encode()).check()
