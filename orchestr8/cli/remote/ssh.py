"""Run shell scripts as root on hosts, through the system's ssh with its owner's keys, settings and known hosts.

A script is always one of ours. Whatever a user or a host has said is passed as its arguments, and secrets on its
standard input. Each host is logged in to once; the host that this program runs on needs no login.
"""

from __future__ import annotations

import shlex
import shutil
import socket
import subprocess
import sys
import tempfile
import threading
from collections import deque
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path

import click

from orchestr8.cli.failures import DENIED, FAILED, TIMED_OUT, UNREACHABLE, Failure
from orchestr8.cli.remote.cluster_file import Login, SshSection
from orchestr8.names import host_name

_SSH_FAILED = 255
_NO_SUDO = 254
_ASK_SECONDS = 300
_RUN_SECONDS = 3600
_LINE_BYTES = 4096
_PATH = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin:/opt/orchestr8/bin"
# sudo would drop the variable, and set a PATH of its own.
_AS_ROOT = (
    f'set -- env PATH={_PATH} "SSH_CONNECTION=$SSH_CONNECTION" sh -ec "$@"; [ "$(id -u)" = 0 ] && exec "$@"; '
    f'sudo -n true || exit {_NO_SUDO}; exec sudo -n -H "$@"'
)


class Ssh:
    """Reach hosts. Its methods may be called from several threads, and raise Failure."""

    def __init__(self, settings: SshSection, folder: Path) -> None:
        self._options = [
            *(["-F", settings.config] if settings.config else []),
            *(["-i", settings.key] if settings.key else []),
            *("-T", "-oConnectTimeout=20", "-oServerAliveInterval=15", "-oServerAliveCountMax=8"),
            *("-oControlMaster=auto", f"-oControlPath={folder}/%C", "-oControlPersist=300"),
            *([] if may_ask() else ["-oBatchMode=yes"]),
        ]
        self._used: set[Login] = set()

    def ask(self, login: Login, script: str, *arguments: str, stdin: bytes = b"") -> str:
        """Return what the script prints."""
        command = self.command(login, script, arguments)
        try:
            done = subprocess.run(command, input=stdin, capture_output=True, timeout=_ASK_SECONDS, check=False)
        except subprocess.TimeoutExpired as error:
            raise Failure(f"{login}: no answer within {_ASK_SECONDS} s", "", TIMED_OUT) from error
        if done.returncode != 0:
            raise _failure(login, done.returncode, done.stderr.decode(errors="replace").strip()[-_LINE_BYTES:])
        return done.stdout.decode(errors="replace")

    def run(self, login: Login, script: str, *arguments: str, stdin: bytes | Path = b"") -> None:
        """Show what the script prints, line by line behind the name of the host."""
        command, last_lines = self.command(login, script, arguments), deque[str](maxlen=1)
        with _readable(stdin) as source:
            process = subprocess.Popen(command, stdin=source, stdout=subprocess.PIPE, stderr=subprocess.STDOUT)
        limit = threading.Timer(_RUN_SECONDS, process.kill)
        limit.daemon = True
        limit.start()
        with process:
            assert process.stdout is not None
            while line := process.stdout.readline(_LINE_BYTES):
                text = line.decode(errors="replace").rstrip()
                if text and not text.startswith("Next"):  # what comes next is up to us
                    last_lines.append(text)
                    click.echo(f"{login.host}: {text}")
        limit.cancel()
        if process.returncode != 0:
            is_ours = process.returncode in (_SSH_FAILED, _NO_SUDO)
            raise _failure(login, process.returncode, "".join(last_lines) if is_ours else "failed, as said above")

    def command(self, login: Login, script: str, arguments: Sequence[str]) -> list[str]:
        words = ["sh", "-c", _AS_ROOT, "sh", script, "sh", *arguments]
        if is_this_host(login):
            return words
        if shutil.which("ssh") is None:
            raise Failure("this needs ssh", "apt install openssh-client")
        self._used.add(login)
        return [*self._ssh(login), "--", login.host, shlex.join(words)]

    def close(self) -> None:
        for login in self._used:
            closing = [*self._ssh(login), "-Oexit", "--", login.host]
            subprocess.run(closing, stdin=subprocess.DEVNULL, capture_output=True, check=False)

    def _ssh(self, login: Login) -> list[str]:
        user, port = ["-l", login.user] if login.user else [], ["-p", str(login.port)] if login.port else []
        return ["ssh", *self._options, *user, *port]


@contextmanager
def opened(settings: SshSection) -> Iterator[Ssh]:
    with tempfile.TemporaryDirectory(prefix="o8-", dir="/tmp") as folder:  # the path of a socket must be short
        ssh = Ssh(settings, Path(folder))
        try:
            yield ssh
        finally:
            ssh.close()


def may_ask() -> bool:
    """Return whether somebody is there whom ssh may ask about a new host key or for a password."""
    return sys.stdin is not None and sys.stdin.isatty()


def is_this_host(login: Login) -> bool:
    """Return whether the login names this host by its name or an address. A port may lead anywhere, as a tunnel's."""
    if login.port:
        return False
    if login.host.lower() in (host_name(), socket.gethostname().lower()):
        return True
    try:
        family, _, _, _, address = socket.getaddrinfo(login.host, 0, flags=socket.AI_NUMERICHOST)[0]
    except (OSError, UnicodeError):
        return False
    # The route to an address of its own begins there. Binding proves nothing where ip_nonlocal_bind is set.
    with socket.socket(family, socket.SOCK_DGRAM) as probe:
        return probe.connect_ex((address[0], 22)) == 0 and probe.getsockname()[0] == address[0]


@contextmanager
def _readable(content: bytes | Path) -> Iterator[int]:
    """Yield a descriptor to read the content from."""
    if isinstance(content, Path):
        with content.open("rb") as file:
            yield file.fileno()
        return
    with tempfile.TemporaryFile() as nameless:
        nameless.write(content)
        nameless.seek(0)
        yield nameless.fileno()


def _failure(login: Login, code: int, words: str) -> Failure:
    if code == _SSH_FAILED:
        return Failure(f"{login}: {words}", f"see that this logs in without a question: ssh ssh://{login}", UNREACHABLE)
    if code == _NO_SUDO:
        return Failure(f"{login}: {words}", "log in as root, or as a user whose sudo needs no password", DENIED)
    return Failure(f"{login}: {words}", "", code if 1 < code < 12 else FAILED)
