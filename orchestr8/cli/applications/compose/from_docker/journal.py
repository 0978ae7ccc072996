"""The record of a project's switch, on the host's disk, because Docker must be able to return without the masters."""

from __future__ import annotations

import contextlib
import time
from collections.abc import Collection, Iterator
from typing import Any, Literal

import msgspec

from orchestr8.cli.output import printing
from orchestr8.cli.output.failures import TIMED_OUT, Failure
from orchestr8.compose.from_docker.containers import DockerRestartPolicy
from orchestr8.compose.objects import label_value
from orchestr8.config import STATE_DIR
from orchestr8.util.atomic_files import replace_file, sync_directory
from orchestr8.util.descriptors import try_lock

_DIRECTORY = STATE_DIR / "from-docker"
_POLL_SECONDS = 0.2

# Each stage is stored before its work begins. An interrupted "opening" is finished, and the others are undone.
SwitchStage = Literal["stopping", "starting", "opening", "moved", "undoing", "undone"]


class StoppedContainer(msgspec.Struct, frozen=True, kw_only=True, rename="camel"):
    """A container as it was before the switch. ``service`` is "" for a proxy of another project."""

    id: str
    name: str
    was_running: bool
    restart_policy: DockerRestartPolicy
    is_proxy: bool
    service: str = ""


class SwitchJournal(msgspec.Struct, kw_only=True, rename="camel"):
    """``waves`` are in start order. ``entrances`` are the objects that let clients reach the services."""

    project: str
    namespace: str
    node: str
    kubeconfigs: list[str]
    context: str
    docker_socket: str
    waves: list[list[StoppedContainer]]
    claims: list[str]
    docker_volumes: dict[str, str] = {}  # by claim
    host_paths: list[str]
    entrances: list[dict[str, Any]]
    enables_ingress: bool
    has_host_ports: bool  # these are open as soon as their pod runs
    stage: SwitchStage = "stopping"
    has_started: bool = False
    has_opened: bool = False
    failure: str = ""

    @property
    def containers(self) -> list[StoppedContainer]:
        return [each for wave in self.waves for each in wave]

    @property
    def is_finished(self) -> bool:
        return self.stage in ("moved", "undone")

    def mark_as_running(self, services: Collection[str]) -> None:
        """Make an undo also start the services with these labels, and their proxy, even if Docker had stopped them."""

        def is_needed(container: StoppedContainer) -> bool:
            return bool(container.service and services) and (
                container.is_proxy or label_value(container.service) in services
            )

        self.waves = [
            [msgspec.structs.replace(each, was_running=each.was_running or is_needed(each)) for each in wave]
            for wave in self.waves
        ]

    def enter(self, stage: SwitchStage) -> None:
        """Store the next stage durably."""
        self.stage = stage
        self.has_started |= stage == "starting"
        self.has_opened |= stage == "opening"
        path = _DIRECTORY / f"{self.project}.json"
        try:
            replace_file(path, msgspec.json.encode(self), 0o600)
        except OSError:
            # A full disk must not keep Docker from returning. Before the opening, every stored stage leads to an undo.
            if stage == "undone":
                path.unlink(missing_ok=True)
            elif stage != "undoing" or self.has_opened:
                raise


def read_journal(project: str) -> SwitchJournal | None:
    path = _DIRECTORY / f"{project}.json"
    try:
        return msgspec.json.decode(path.read_bytes(), type=SwitchJournal)
    except FileNotFoundError:
        return None
    except msgspec.DecodeError as error:
        raise Failure(f"{path} is corrupt: {error}", "check where the project runs, and delete that file") from error


@contextlib.contextmanager
def project_lock(project: str, seconds: float) -> Iterator[None]:
    """Wait until no other process works on the project. The kernel releases the lock of a process that is killed."""
    _DIRECTORY.mkdir(0o700, exist_ok=True)
    sync_directory(STATE_DIR)
    deadline = time.monotonic() + seconds
    with (_DIRECTORY / f"{project}.lock").open("a") as file:
        with printing.ProgressLine() as progress:
            while not try_lock(file.fileno()):
                if time.monotonic() >= deadline:
                    raise Failure(f"another command is still moving {project}", "try again later", TIMED_OUT)
                progress.update(f"waiting for another command that is moving {project}")
                time.sleep(_POLL_SECONDS)
        yield
