"""Executes the upgrade requests of this host's roles as root: unpacks a release and switches to it. Blocking.

orchestr8-upgrade.path starts this. The master runs unprivileged and must not be able to escalate its privileges here.
Nothing in a role's directory is trusted, symlinks in it are not followed, and a file is verified after it has been read
into memory. A role can obtain only a signed release that is not older, or a version that is already on the host.

A new version is on trial until the leader confirms it. During the trial, a symlink points to the old tree. The unit
runs the program behind that link, so the rollback works even if the new version cannot run, or after a power loss.
"""

from __future__ import annotations

import contextlib
import io
import os
import stat
import time
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Protocol, TypeVar

import msgspec

from orchestr8.errors import Conflict, Orchestr8Error
from orchestr8.release import file
from orchestr8.release.manifest import BadRelease, is_newer
from orchestr8.release.versions import create_readable_directory
from orchestr8.upgrade.compatibility import path_obstacle
from orchestr8.upgrade.messages import MASTER, TRIAL_SECONDS_MAX, TRIAL_SECONDS_MIN, WORKER, Outcome, RootRequest
from orchestr8.upgrade.paths import UpgradePaths
from orchestr8.util.atomic_files import replace_file, sync_directory
from orchestr8.util.descriptors import closing_fd
from orchestr8.util.trees import remove_tree

# The worker restarts first, because it needs a running master to announce its restart to.
_ROLES = (WORKER, MASTER)
_POLL_SECONDS = 0.5
_ROLLBACK_SECONDS = 150.0  # the units' stop timeout plus their start timeout
_MESSAGE_BYTES = 16 * 1024

Shape = TypeVar("Shape")


class Services(Protocol):
    """The interface to the service manager. Each method raises Conflict with a message for the operator."""

    def is_wanted(self, role: str) -> bool: ...
    def place_units(self) -> None: ...
    def restart(self, role: str, seconds: float) -> None: ...
    def check_still_runs(self, role: str) -> None: ...


class _Trial(msgspec.Struct, frozen=True):
    id: str = ""
    roles: tuple[str, ...] = ()


class Switcher:
    """Executes the requests of one host. ``trusted()`` returns the trusted release keys; ``log`` logs a line."""

    def __init__(
        self,
        places: UpgradePaths,
        services: Services,
        trusted: Callable[[], Sequence[bytes]],
        log: Callable[[str], None],
        *,
        seconds_now: Callable[[], float] = time.monotonic,
        sleep: Callable[[float], None] = time.sleep,
    ) -> None:
        self._places = places
        self._versions = places.versions
        self._services = services
        self._trusted = trusted
        self._log = log
        self._seconds_now = seconds_now
        self._sleep = sleep

    def run(self) -> None:
        """Roll back an interrupted trial, then execute the pending requests."""
        if self._places.known_good.is_symlink():
            trial = _read_message(self._places.trial, _Trial) or _Trial()
            self._roll_back(trial, "the host went down before the new version was confirmed")
        for role in _ROLES:
            request = self._pop_request(role)
            last = _read_message(self._places.outcome, Outcome) or Outcome()
            if request is None or request.action == "confirm" or request.id == last.id:
                continue
            self._log(f"the {role} requested: {request.action} {request.version}")
            self._write_outcome(Outcome(request.id))
            try:
                if request.action == "prepare":
                    self._prepare(role, request.version)
                else:
                    self._run_trial(request)
            except (Orchestr8Error, OSError) as error:
                self._write_outcome(Outcome(request.id, _error_message(error)))

    def _prepare(self, role: str, version: str) -> None:
        path = self._places.received(role, version)
        try:
            content = _read_regular_file(path, file.MAX_FILE_BYTES)
            manifest = file.verify(io.BytesIO(content), self._trusted(), "the file")
            if manifest.version != version:
                raise BadRelease(f"the file has version {manifest.version}, not {version}")
            if obstacle := path_obstacle(self._versions.current() or "", manifest):
                raise BadRelease(obstacle)
            self._versions.place(file.Release(manifest, content))
        finally:
            _remove(path)

    def _run_trial(self, request: RootRequest) -> None:
        old = self._versions.current()
        if old is None:
            raise Conflict(f"no version is active in {self._versions.directory}: run orchestr8 install")
        manifest = file.read_manifest(self._versions.file_of(request.version))
        if not is_newer(old, manifest.version) and (obstacle := path_obstacle(old, manifest)):
            raise BadRelease(obstacle)
        roles = tuple(filter(self._services.is_wanted, _ROLES))
        seconds = min(max(request.seconds, TRIAL_SECONDS_MIN), TRIAL_SECONDS_MAX)
        _write(self._places.trial, _Trial(request.id, roles))
        self._places.known_good.symlink_to(self._versions.directory / old)
        restarted: list[str] = []
        try:
            sync_directory(self._places.known_good.parent)
            deadline = self._seconds_now() + seconds
            self._versions.switch(request.version)
            self._services.place_units()
            for role in roles:
                restarted.append(role)
                self._services.restart(role, max(deadline - self._seconds_now(), 1.0))
            if not self._is_confirmed(request, roles, deadline):
                raise Conflict(f"it was not healthy within {seconds} s")
        except (Orchestr8Error, OSError) as error:
            self._roll_back(_Trial(request.id, tuple(restarted)), _error_message(error))
            return
        self._end_trial()
        self._log(f"{request.version} is confirmed")
        with contextlib.suppress(Orchestr8Error, OSError):  # if pruning fails, the next upgrade prunes
            self._versions.prune()

    def _is_confirmed(self, request: RootRequest, roles: Sequence[str], deadline: float) -> bool:
        while self._seconds_now() < deadline:
            self._sleep(_POLL_SECONDS)
            taken = [self._pop_request(role) for role in _ROLES]
            for role in roles:
                self._services.check_still_runs(role)
            if any(each and (each.id, each.action) == (request.id, "confirm") for each in taken):
                return True
        return False

    def _roll_back(self, trial: _Trial, reason: str) -> None:
        """Roll back to the old version. If its symlink cannot be created, this raises and systemd retries the unit."""
        old = self._places.known_good.readlink().name
        self._versions.switch(old)
        failure = f"{reason}; rolled back to {old}"
        for role in (None, *trial.roles):
            try:
                self._services.restart(role, _ROLLBACK_SECONDS) if role else self._services.place_units()
            except Conflict as error:
                failure += f", but {error.message}"
        self._write_outcome(Outcome(trial.id, failure))
        self._end_trial()

    def _end_trial(self) -> None:
        self._places.known_good.unlink()
        sync_directory(self._places.known_good.parent)

    def _pop_request(self, role: str) -> RootRequest | None:
        """Delete and return the role's request.

        Any other file or directory with that name is deleted too, or the path unit would trigger forever.
        """
        path = self._places.request(role)
        if not os.path.lexists(path):
            return None
        request = _read_message(path, RootRequest)
        _remove(path)
        return request

    def _write_outcome(self, outcome: Outcome) -> None:
        if outcome.failure:
            self._log(outcome.failure)
        _write(self._places.outcome, outcome)


def _error_message(error: Orchestr8Error | OSError) -> str:
    if isinstance(error, Orchestr8Error):
        return error.message
    return f"{error.filename}: {error.strerror}" if error.filename else str(error.strerror)


def _read_regular_file(path: Path, at_most_bytes: int) -> bytes:
    """Safely read a file that another user created. Raises OSError or Conflict.

    Only root can change the directories that lead to the role's directory, so only the file itself needs checking.
    """
    with closing_fd(os.open(path, os.O_RDONLY | os.O_NOFOLLOW | os.O_NONBLOCK | os.O_NOCTTY)) as descriptor:
        found = os.fstat(descriptor)
        if not stat.S_ISREG(found.st_mode) or found.st_nlink != 1 or found.st_size > at_most_bytes:
            raise Conflict(f"{path} is not a regular file of at most {at_most_bytes} bytes")
        with open(descriptor, "rb", closefd=False) as source:
            return source.read(found.st_size)


def _read_message(path: Path, shape: type[Shape]) -> Shape | None:
    try:
        return msgspec.json.decode(_read_regular_file(path, _MESSAGE_BYTES), type=shape)
    except (OSError, Conflict, msgspec.MsgspecError, ValueError, RecursionError):
        return None


def _remove(path: Path) -> None:
    try:
        path.unlink(missing_ok=True)
    except IsADirectoryError:
        remove_tree(path, ignore_errors=True)


def _write(path: Path, value: msgspec.Struct) -> None:
    create_readable_directory(path.parent)
    replace_file(path, msgspec.json.encode(value))
