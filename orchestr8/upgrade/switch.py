"""Carry out, as root, what the roles of this host ask for: unpack a release, and try it. Blocking.

orchestr8-upgrade.path starts this. A master runs without rights and must not gain any here: nothing in a role's folder
is trusted, no link in it is followed, and a file is verified after it has been read into memory. All that a role can
get is a signed release that is not older, or a version that is on the host already.

A new version is on trial until the leader confirms it. During the trial a link names the old tree. The unit starts the
program behind that link, so the old version is put back also when the new one cannot run, or after a power cut.
"""

from __future__ import annotations

import contextlib
import io
import os
import shutil
import stat
import time
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Protocol, TypeVar

import msgspec

from orchestr8.errors import Conflict, Orchestr8Error
from orchestr8.release import file
from orchestr8.release.manifest import BadRelease, version_order
from orchestr8.release.versions import make_open_folder, sync
from orchestr8.upgrade.messages import MASTER, TRIAL_SECONDS_MAX, TRIAL_SECONDS_MIN, WORKER, Outcome, RootRequest
from orchestr8.upgrade.path import path_obstacle
from orchestr8.upgrade.places import Places

# The worker first: it needs a master to say that it only restarts.
_ROLES = (WORKER, MASTER)
_POLL_SECONDS = 0.5
_PUT_BACK_SECONDS = 150.0  # a stop and a start, as the units limit them
_MESSAGE_BYTES = 16 * 1024

Shape = TypeVar("Shape")


class Services(Protocol):
    """Describes what is asked of the service manager. Each method raises Conflict with words for the operator."""

    def is_wanted(self, role: str) -> bool: ...
    def place_units(self) -> None: ...
    def restart(self, role: str, seconds: float) -> None: ...
    def check_still_runs(self, role: str) -> None: ...


class _Trial(msgspec.Struct, frozen=True):
    id: str = ""
    roles: tuple[str, ...] = ()


class Switcher:
    """Serves the requests of one host. ``trusted()`` returns the keys whose releases it takes; ``say`` logs a line."""

    def __init__(
        self,
        places: Places,
        services: Services,
        trusted: Callable[[], Sequence[bytes]],
        say: Callable[[str], None],
        *,
        seconds_now: Callable[[], float] = time.monotonic,
        sleep: Callable[[float], None] = time.sleep,
    ) -> None:
        self._places = places
        self._versions = places.versions
        self._services = services
        self._trusted = trusted
        self._say = say
        self._seconds_now = seconds_now
        self._sleep = sleep

    def run(self) -> None:
        """End a trial that was interrupted, then serve the requests that wait."""
        if self._places.known_good.is_symlink():
            trial = _decoded(self._places.trial, _Trial) or _Trial()
            self._put_back(trial, "the host went down before the new version was confirmed")
        for role in _ROLES:
            request = self._take(role)
            last = _decoded(self._places.outcome, Outcome) or Outcome()
            if request is None or request.action == "confirm" or request.id == last.id:
                continue
            self._say(f"the {role} asks to {request.action} {request.version}")
            self._tell(Outcome(request.id))
            try:
                if request.action == "prepare":
                    self._prepare(role, request.version)
                else:
                    self._try(request)
            except (Orchestr8Error, OSError) as error:
                self._tell(Outcome(request.id, _words(error)))

    def _prepare(self, role: str, version: str) -> None:
        path = self._places.received(role, version)
        try:
            content = _read_plain_file(path, file.MAX_FILE_BYTES)
            manifest = file.verify(io.BytesIO(content), self._trusted(), "the file")
            if manifest.version != version:
                raise BadRelease(f"the file is of version {manifest.version}, not {version}")
            if obstacle := path_obstacle(self._versions.current() or "", manifest):
                raise BadRelease(obstacle)
            self._versions.place(file.Release(manifest, content))
        finally:
            _remove(path)

    def _try(self, request: RootRequest) -> None:
        old = self._versions.current()
        if old is None:
            raise Conflict(f"no version is in use in {self._versions.folder}: orchestr8 install")
        manifest = file.read_manifest(self._versions.file_of(request.version))
        if version_order(manifest.version) >= version_order(old) and (obstacle := path_obstacle(old, manifest)):
            raise BadRelease(obstacle)
        roles = tuple(filter(self._services.is_wanted, _ROLES))
        seconds = min(max(request.seconds, TRIAL_SECONDS_MIN), TRIAL_SECONDS_MAX)
        _write(self._places.trial, _Trial(request.id, roles))
        self._places.known_good.symlink_to(self._versions.folder / old)
        restarted: list[str] = []
        try:
            sync(self._places.known_good.parent)
            deadline = self._seconds_now() + seconds
            self._versions.switch(request.version)
            self._services.place_units()
            for role in roles:
                restarted.append(role)
                self._services.restart(role, max(deadline - self._seconds_now(), 1.0))
            if not self._is_confirmed(request, roles, deadline):
                raise Conflict(f"it was not healthy within {seconds} s")
        except (Orchestr8Error, OSError) as error:
            self._put_back(_Trial(request.id, tuple(restarted)), _words(error))
            return
        self._end_trial()
        self._say(f"{request.version} stays")
        with contextlib.suppress(Orchestr8Error, OSError):  # the next upgrade removes them
            self._versions.prune()

    def _is_confirmed(self, request: RootRequest, roles: Sequence[str], deadline: float) -> bool:
        while self._seconds_now() < deadline:
            self._sleep(_POLL_SECONDS)
            taken = [self._take(role) for role in _ROLES]
            for role in roles:
                self._services.check_still_runs(role)
            if any(each and (each.id, each.action) == (request.id, "confirm") for each in taken):
                return True
        return False

    def _put_back(self, trial: _Trial, reason: str) -> None:
        """Put the old version back. If even its link cannot be made this raises, and systemd starts it again."""
        old = self._places.known_good.readlink().name
        self._versions.switch(old)
        failure = f"{reason}; {old} was put back"
        for role in (None, *trial.roles):
            try:
                self._services.restart(role, _PUT_BACK_SECONDS) if role else self._services.place_units()
            except Conflict as error:
                failure += f", but {error.message}"
        self._tell(Outcome(trial.id, failure))
        self._end_trial()

    def _end_trial(self) -> None:
        self._places.known_good.unlink()
        sync(self._places.known_good.parent)

    def _take(self, role: str) -> RootRequest | None:
        """Remove and return the role's request. Anything else of its name goes too, or this would run for ever."""
        path = self._places.request(role)
        if not os.path.lexists(path):
            return None
        request = _decoded(path, RootRequest)
        _remove(path)
        return request

    def _tell(self, outcome: Outcome) -> None:
        if outcome.failure:
            self._say(outcome.failure)
        _write(self._places.outcome, outcome)


def _words(error: Orchestr8Error | OSError) -> str:
    if isinstance(error, Orchestr8Error):
        return error.message
    return f"{error.filename}: {error.strerror}" if error.filename else str(error.strerror)


def _read_plain_file(path: Path, at_most_bytes: int) -> bytes:
    """Read a file that another user has made; only root can change the folders on its way. Raises OSError, Conflict."""
    descriptor = os.open(path, os.O_RDONLY | os.O_NOFOLLOW | os.O_NONBLOCK | os.O_NOCTTY)
    try:
        found = os.fstat(descriptor)
        if not stat.S_ISREG(found.st_mode) or found.st_nlink != 1 or found.st_size > at_most_bytes:
            raise Conflict(f"{path} is no plain file of at most {at_most_bytes} bytes")
        with open(descriptor, "rb", closefd=False) as source:
            return source.read(found.st_size)
    finally:
        os.close(descriptor)


def _decoded(path: Path, shape: type[Shape]) -> Shape | None:
    try:
        return msgspec.json.decode(_read_plain_file(path, _MESSAGE_BYTES), type=shape)
    except (OSError, Conflict, msgspec.MsgspecError, ValueError, RecursionError):
        return None


def _remove(path: Path) -> None:
    try:
        path.unlink(missing_ok=True)
    except IsADirectoryError:
        shutil.rmtree(path, ignore_errors=True)  # it follows no link, also none that appears meanwhile


def _write(path: Path, value: msgspec.Struct) -> None:
    make_open_folder(path.parent)
    new = path.with_suffix(".new")
    new.write_bytes(msgspec.json.encode(value))
    new.chmod(0o644)
    sync(new)
    new.replace(path)
