"""The program that DRBD's kernel module calls to ask whether a device may write without its peer. Blocking.

The handler never talks to the masters. It answers no, which leaves the device frozen until the worker has a grant and
resumes it, so a handler or worker that dies can only delay writes. It answers yes once, for a promotion that the worker
is running with a grant. The module has one handler for all devices, so those of others are passed on to drbdadm.

The worker pauses the pods of a frozen device, but a dead worker is one of the reasons for a failover. The handler
therefore pauses them too. It does so in shell, which starts at once and does not depend on the installed release.
"""

from __future__ import annotations

import contextlib
import shlex
from collections.abc import Iterator
from pathlib import Path

from orchestr8.util.atomic_files import replace_file
from orchestr8.worker.agent.host.volumes import users
from orchestr8.worker.agent.host.volumes.base import VolumeFailed
from orchestr8.worker.agent.host.volumes.drbd import status
from orchestr8.worker.agent.host.volumes.drbd.device import RESOURCE_PREFIX, DrbdDevice
from orchestr8.worker.agent.host.volumes.replicas import PAUSE_AFTER_SECONDS

_PARAMETER = Path("/sys/module/drbd/parameters/usermode_helper")
_PARAMETER_CHARS_MAX = 79
_DEFAULT = "/sbin/drbdadm"
# Exit code 4 means "the peer is outdated", and 1 has no meaning. A resynchronization starts only after exit code 0.
_SCRIPT = r"""#!/bin/sh
# Written by the orchestr8 worker. The kernel runs this as: HANDLER EVENT RESOURCE-OR-MINOR
is_frozen() {{ grep -qsE "^ *$minor: .* ds:[^ ]+ . s" {status}; }}

# Prints "NAMESPACE /proc/PID/ns/mnt" for the processes whose files in /proc are named on standard input.
namespaces() {{ sed 's,[a-z]*$,ns/mnt,' | xargs -r stat -Lc '%i %n'; }}

# A process in a chroot does not show its mounts, so this signals whole mount namespaces, except the host's.
signal_pods() {{
  containers=$(grep -ls libpod- /proc/[0-9]*/cgroup)
  echo "$containers" | sed 's/cgroup$/mountinfo/' |
    xargs -r grep -lsE "^([^ ]+ ){{3}}{pods_root}[ /].* - [^ ]+ /dev/drbd$minor " |
    namespaces | cut -d' ' -f1 | sort -u | grep -vx "$(stat -Lc %i /proc/self/ns/mnt)" |
    while read -r namespace; do
      echo "$containers" | namespaces | grep "^$namespace " | cut -d/ -f3 | xargs -r sh -c 'kill "$@"' kill "-$1"
    done
}}

pause_while_frozen() {{
  sleep {seconds:g}
  is_frozen || return
  while is_frozen; do signal_pods STOP; sleep {seconds:g}; done
  signal_pods CONT
}}

case $2 in
  {prefix}*)
    [ "$1" = fence-peer ] || exit 1
    rm {grants}/"$2" 2>/dev/null && exit 4
    minor=${{2#{prefix}}}
    pause_while_frozen </dev/null >/dev/null 2>&1 &
    exit 1 ;;
  minor-7[5-7][0-9][0-9]) exit 0 ;;
esac
exec {default} "$@"
"""


class FenceHandler:
    def __init__(self, state: Path, run: Path) -> None:
        self._script = state / "drbd-handler"
        self._grants = run / "drbd-grants"

    def install(self) -> None:
        if len(str(self._script)) > _PARAMETER_CHARS_MAX:
            raise VolumeFailed(f"the path {self._script} is too long for DRBD: choose a shorter worker.data_dir")
        self._write_script()
        _PARAMETER.write_text(str(self._script))

    def upgrade(self) -> None:
        """Replace the script of an earlier release, because devices stay attached while the worker is upgraded."""
        with contextlib.suppress(OSError):  # the old script still fences, and the next attach tries again
            if self._script.exists():
                self._write_script()

    def _write_script(self) -> None:
        text = _SCRIPT.format(
            prefix=RESOURCE_PREFIX,
            grants=shlex.quote(str(self._grants)),
            default=_DEFAULT,
            status=status.STATUS_FILE,
            pods_root=users.PODS_ROOT,
            seconds=PAUSE_AFTER_SECONDS,
        )
        if not self._script.exists() or self._script.read_text() != text:
            replace_file(self._script, text.encode(), 0o700)
        self._script.chmod(0o700)

    def uninstall(self) -> None:
        if _PARAMETER.exists() and _PARAMETER.read_text().strip() == str(self._script):
            _PARAMETER.write_text(_DEFAULT)

    @contextlib.contextmanager
    def granting(self, device: DrbdDevice) -> Iterator[None]:
        """Answer yes to the device's next question during the block."""
        self._grants.mkdir(exist_ok=True, mode=0o700)
        (self._grants / device.resource).touch()
        try:
            yield
        finally:
            self.revoke(device)

    def revoke(self, device: DrbdDevice) -> None:
        """Remove an unused grant. A worker that is killed can leave one, which must not survive into a connection."""
        (self._grants / device.resource).unlink(missing_ok=True)
