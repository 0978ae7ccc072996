"""Running shell scripts as root on hosts, using the system's ssh with the user's keys and configuration.

Scripts are always constants of ours. Input from users or hosts is passed as arguments, and secrets on standard input.
Each host is logged in to once, and the local host needs no login.

A sudo password is requested at the terminal and kept only in memory. It reaches sudo as the first line of standard
input, never through a command line, the environment or a file.
"""

from __future__ import annotations

import io
import os
import re
import shlex
import shutil
import socket
import subprocess
import sys
import threading
from collections import deque
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager, suppress
from dataclasses import replace
from pathlib import Path
from typing import Any, BinaryIO

import click

from orchestr8.cli.hosts.remote.cluster_file import Login, SshSection
from orchestr8.cli.output.failures import DENIED, FAILED, TIMED_OUT, UNREACHABLE, Failure
from orchestr8.cli.output.wrapping import echo
from orchestr8.distributions.host import install_command
from orchestr8.util.descriptors import closing_fd
from orchestr8.util.names import host_name
from orchestr8.util.programs import ProgramResult, ProgramTimeout, run_program
from orchestr8.util.terminal_text import sanitized
from orchestr8.util.trees import temporary_directory

_SSH_FAILED = 255
_NO_SUDO = 254
_CAPTURE_SECONDS = 300
_CLOSE_SECONDS = 10
_RUN_SECONDS = 3600
_LINE_BYTES = 4096
_PATH = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin:/opt/orchestr8/bin"
_PASSWORD_TRIES = 3
_END_OF_PASSWORD = "orchestr8-input-follows"
# sudo would drop SSH_CONNECTION and set its own PATH. Without SUDO_UID the login user gets no kubeconfig on the host.
_ENVIRONMENT = f'set -- env -u SUDO_UID PATH={_PATH} "SSH_CONNECTION=$SSH_CONNECTION" sh -ec "$@"; '
_AS_ROOT = _ENVIRONMENT + (
    f'[ "$(id -u)" = 0 ] && exec "$@"; LC_ALL=C sudo -n true || exit {_NO_SUDO}; exec sudo -n -H "$@"'
)
# -k makes sudo ignore cached credentials. If it still leaves the password unread, the script must not get it.
_WITH_PASSWORD = _ENVIRONMENT + (
    'exec sudo -S -k -p "" -H sh -c '
    f"""'while read -r line && [ "$line" != {_END_OF_PASSWORD} ]; do :; done; exec "$@"' sh "$@\""""
)
_CHECK_PASSWORD = 'LC_ALL=C exec sudo -S -k -p "" true'
_NEEDS_PASSWORD = re.compile(r"(password|authentication) is required")
_WRONG_PASSWORD = re.compile(r"try again|incorrect password")
# Cloud images print this instead of running root's command. Some of them then exit with 0.
_OTHER_USER = re.compile(r'^Please login as the (?:user "([\w.-]+)"|([\w.-]+) user) rather than', re.MULTILINE)


class Ssh:
    """SSH connections to hosts. The methods are thread-safe and raise Failure."""

    def __init__(self, settings: SshSection, directory: Path) -> None:
        self._options = [
            *(["-F", settings.config] if settings.config else []),
            *(["-i", settings.key] if settings.key else []),
            *("-T", "-oConnectTimeout=20", "-oServerAliveInterval=15", "-oServerAliveCountMax=8"),
            *("-oControlMaster=auto", f"-oControlPath={directory}/%C", "-oControlPersist=300"),
            *([] if can_prompt() else ["-oBatchMode=yes"]),
        ]
        self._used: set[Login] = set()
        self._passwords: dict[Login, str] = {}
        self._prompting = threading.Lock()

    def capture(self, login: Login, script: str, *arguments: str, stdin: bytes = b"") -> str:
        """Run a script and return its output."""
        result = _capture(login, self.command(login, script, arguments), self._password_input(login) + stdin)
        if result.returncode == _NO_SUDO and _NEEDS_PASSWORD.search(_error_text(result)) and can_prompt():
            self._prompt_for_password(login)
            result = _capture(login, self.command(login, script, arguments), self._password_input(login) + stdin)
        printed = result.text
        if other := _OTHER_USER.search(printed):
            user = other[1] or other[2]
            hint = (
                f"log in as {user}: specify the host as {replace(login, user=user)}, or add --ssh-user "
                f"{shlex.quote(user)}"
            )
            raise Failure(f"{login}: {sanitized(printed.strip()[-_LINE_BYTES:])}", hint, DENIED)
        if result.returncode != 0:
            raise _failure(login, result.returncode, _error_text(result))
        return printed

    def run(
        self,
        login: Login,
        script: str,
        *arguments: str,
        on_line: Callable[[str], None],
        stdin: bytes | Path = b"",
        seconds: int = _RUN_SECONDS,
    ) -> None:
        """Run a script and pass each line of its output to ``on_line``."""
        command, last_lines = self.command(login, script, arguments), deque[str](maxlen=1)
        pending = bytearray()

        def on_stdout(chunk: bytes) -> None:
            pending.extend(chunk)
            while end := pending.find(b"\n", 0, _LINE_BYTES) + 1 or (_LINE_BYTES if len(pending) > _LINE_BYTES else 0):
                text = pending[:end].decode(errors="replace").rstrip()
                del pending[:end]
                if text and not text.startswith("Next"):  # the host's next-step hints do not apply here
                    last_lines.append(text)
                    on_line(text)

        with _input_pipe(self._password_input(login), stdin) as source:
            process = _run_ssh(login, command, seconds, stdin=source, on_stdout=on_stdout, stderr=subprocess.STDOUT)
        on_stdout(b"\n")  # the last line may lack one
        if process.returncode != 0:
            is_ours = process.returncode in (_SSH_FAILED, _NO_SUDO)
            raise _failure(
                login, process.returncode, "".join(last_lines) if is_ours else "failed; see the output above"
            )

    def command(self, login: Login, script: str, arguments: Sequence[str]) -> list[str]:
        become_root = _WITH_PASSWORD if login in self._passwords else _AS_ROOT
        return self._on_host(login, ["sh", "-c", become_root, "sh", script, "sh", *arguments])

    def _password_input(self, login: Login) -> bytes:
        return f"{self._passwords[login]}\n{_END_OF_PASSWORD}\n".encode() if login in self._passwords else b""

    def _prompt_for_password(self, login: Login) -> None:
        """Prompt until sudo on the host accepts a password. Another host's password is sent only on request."""
        with self._prompting:
            previous = next(reversed(self._passwords.values()), None)
            prompt = f"sudo password for {login}" + (" (Enter for the previous one)" if previous else "")
            for _ in range(_PASSWORD_TRIES):
                password = click.prompt(prompt, default=previous, show_default=False, hide_input=True, err=True)
                result = _capture(login, self._on_host(login, ["sh", "-c", _CHECK_PASSWORD]), f"{password}\n".encode())
                if result.returncode == 0:
                    self._passwords[login] = password
                    return
                if not _WRONG_PASSWORD.search(_error_text(result)):
                    break
                echo(f"{login}: sudo did not accept the password", err=True)
        if result.returncode == _SSH_FAILED:
            raise _failure(login, result.returncode, _error_text(result))
        raise Failure(f"{login}: {_error_text(result)}", "log in as root, or as a user who may use sudo", DENIED)

    def _on_host(self, login: Login, words: list[str]) -> list[str]:
        if is_this_host(login):
            return words
        if shutil.which("ssh") is None:
            raise Failure("ssh is not installed", install_command("openssh-client"))
        self._used.add(login)
        return [*self._ssh(login), "--", login.host, shlex.join(words)]

    def close(self) -> None:
        for login in self._used:
            closing = [*self._ssh(login), "-Oexit", "--", login.host]
            with suppress(ProgramTimeout):  # the connection also closes by itself when it is idle
                run_program(closing, seconds=_CLOSE_SECONDS)

    def _ssh(self, login: Login) -> list[str]:
        user, port = ["-l", login.user] if login.user else [], ["-p", str(login.port)] if login.port else []
        return ["ssh", *self._options, *user, *port]


@contextmanager
def opened(settings: SshSection) -> Iterator[Ssh]:
    with temporary_directory("o8-", "/tmp") as directory:  # socket paths must be short
        ssh = Ssh(settings, directory)
        try:
            yield ssh
        finally:
            ssh.close()


def can_prompt() -> bool:
    """Return whether there is a terminal at which ssh can prompt for a host key or password."""
    return sys.stdin is not None and sys.stdin.isatty()


def is_this_host(login: Login) -> bool:
    """Return whether the login refers to this host. A login with a port never does, because it may be a tunnel."""
    if login.port or sys.platform != "linux":
        return False
    if login.host.lower() in (host_name(), socket.gethostname().lower()):
        return True
    try:
        family, _, _, _, address = socket.getaddrinfo(login.host, 0, flags=socket.AI_NUMERICHOST)[0]
    except (OSError, UnicodeError):
        return False
    # A route to a local address has that address as its source. Binding proves nothing if ip_nonlocal_bind is set.
    with socket.socket(family, socket.SOCK_DGRAM) as probe:
        return probe.connect_ex((address[0], 22)) == 0 and probe.getsockname()[0] == address[0]


def _capture(login: Login, command: Sequence[str], stdin: bytes) -> ProgramResult:
    return _run_ssh(login, command, _CAPTURE_SECONDS, stdin=stdin)


def _run_ssh(login: Login, command: Sequence[str], seconds: int, **options: Any) -> ProgramResult:
    try:
        return run_program(command, seconds=seconds, **options)
    except ProgramTimeout as error:
        raise Failure(f"{login}: no response within {seconds} s", "", TIMED_OUT) from error


def _error_text(result: ProgramResult) -> str:
    """Return why a command failed. A forced command or a login shell such as nologin explains that on stdout."""
    text = (result.stderr.strip() or result.stdout.strip()).decode(errors="replace")[-_LINE_BYTES:]
    return sanitized(text) or f"the command exited with code {result.returncode} and printed nothing"


@contextmanager
def _input_pipe(head: bytes, content: bytes | Path) -> Iterator[int]:
    """Yield a descriptor that delivers ``head`` and then ``content``. It is a pipe, so no secret reaches the disk."""

    def feed(source: BinaryIO, descriptor: int) -> None:
        with suppress(BrokenPipeError), source, os.fdopen(descriptor, "wb") as pipe:
            pipe.write(head)
            shutil.copyfileobj(source, pipe)

    source = content.open("rb") if isinstance(content, Path) else io.BytesIO(content)
    reading, writing = os.pipe()
    threading.Thread(target=feed, args=(source, writing), daemon=True).start()
    with closing_fd(reading):
        yield reading


def _failure(login: Login, code: int, message: str) -> Failure:
    if code == _SSH_FAILED:
        return Failure(
            f"{login}: {message}", f"check that this logs in without a prompt: ssh ssh://{login}", UNREACHABLE
        )
    if code == _NO_SUDO:
        hint = "run this in a terminal to enter the password, or log in as root or a user whose sudo needs no password"
        return Failure(f"{login}: {message}", hint, DENIED)
    return Failure(f"{login}: {message}", "", code if 1 < code < 12 else FAILED)
