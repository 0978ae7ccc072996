"""Ends a switch, from nothing but its journal. Every step can be repeated."""

from __future__ import annotations

import time
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from shlex import quote

from orchestr8.api.well_known import USED
from orchestr8.cli.applications.compose.from_docker import claims, entrances
from orchestr8.cli.applications.compose.from_docker.engine import DockerRefused, EngineClient
from orchestr8.cli.applications.compose.from_docker.images import allow_start
from orchestr8.cli.applications.compose.from_docker.journal import StoppedContainer, SwitchJournal
from orchestr8.cli.applications.compose.from_docker.routes import apply_all
from orchestr8.cli.applications.compose.release import cancel_releases
from orchestr8.cli.objects.workloads.compose_project import CLAIM, KINDS, ProjectObjects
from orchestr8.cli.output import printing
from orchestr8.cli.output.wrapping import echo
from orchestr8.compose.from_docker.containers import DockerRestartPolicy

_REMOVAL_SECONDS = 300.0
_START_SECONDS = 60.0  # a port may still be in use for a moment, and a dependency may take time to become healthy
_POLL_SECONDS = 0.3


def stop_containers(docker: EngineClient, journal: SwitchJournal) -> None:
    """Stop the containers, and keep them from coming back when Docker or the host restarts."""

    def stop(recorded: StoppedContainer) -> None:
        if (container := docker.container(recorded.id)) is not None:
            docker.set_restart_policy(container.id, DockerRestartPolicy())
            docker.stop(container)

    for wave in reversed(journal.waves):
        _for_each(stop, wave)


def settle(objects: ProjectObjects, journal: SwitchJournal) -> None:
    """End an interrupted switch. Once clients may have written to the services here, only finishing keeps all data."""
    if journal.stage == "opening":
        apply_all(objects, journal.entrances)
        finish(objects, journal)
    else:
        journal.failure = journal.failure or "the command was killed, or the host restarted"
        undo(objects, journal)


def finish(objects: ProjectObjects, journal: SwitchJournal) -> None:
    claims.set_state(objects, journal.claims, None)
    claims.release(objects)
    allow_start(objects, journal.project, False)
    journal.enter("moved")


def undo(objects: ProjectObjects, journal: SwitchJournal) -> list[str]:
    """Remove the services here, then start Docker's containers. Return the errors of those that did not start."""
    docker = EngineClient(journal.docker_socket)
    journal.enter("undoing")
    if journal.has_started:
        # Both sides must never run at once: they share the bind mounts and the ports.
        allow_start(objects, journal.project, False)
        cancel_releases(objects)
        deadline = time.monotonic() + _REMOVAL_SECONDS
        claims.set_state(objects, journal.claims, USED)
        entrances.remove_all(objects, journal, deadline)
        while found := objects.of_kinds(*(kind for kind in KINDS if kind != CLAIM)):
            objects.delete(found, deadline)
        objects.delete(objects.inspection_pods(), deadline)
    else:
        stop_containers(docker, journal)  # a stop that is still in progress would end the container after its start
    errors = [error for wave in journal.waves for error in _for_each(partial(_start, docker), wave) if error]
    journal.failure = "; ".join(filter(None, [journal.failure, *errors]))
    journal.enter("undone")
    if names := [each.name for each in journal.containers if each.was_running and not errors]:
        echo(f"Docker runs {', '.join(names)} again.", err=True)
    printing.print_warnings(describe_changes(journal))
    return errors


def describe_changes(journal: SwitchJournal) -> list[str]:
    """Say where the data is that the services have written here."""
    texts = []
    if journal.has_started and journal.claims:
        was_open = journal.has_opened or journal.has_host_ports
        who = "clients could reach them" if was_open else "their published ports and routes stayed closed"
        texts.append(
            f"the services have run here, and {who}. Docker's volumes lack whatever they wrote, which stays in the "
            f"claims {', '.join(journal.claims)}. To save it: orchestr8 volume backup {quote(journal.claims[0])} "
            f"-n {journal.namespace} -o saved.tar"
        )
    if journal.has_started and journal.host_paths:
        texts.append(f"any changes that the services made in {', '.join(journal.host_paths)} remain")
    return texts


def _start(docker: EngineClient, recorded: StoppedContainer) -> str:
    """Restore a container, and wait for its health check, on which the next wave may depend. Return any error."""
    deadline = time.monotonic() + _START_SECONDS
    while True:
        if docker.container(recorded.id) is None:
            return f"{recorded.name} no longer exists" if recorded.was_running else ""
        try:
            docker.set_restart_policy(recorded.id, recorded.restart_policy)
            if not recorded.was_running:
                return ""
            docker.start(recorded.id)
            break
        except DockerRefused as error:
            if time.monotonic() >= deadline:
                return f"{recorded.name} did not start: {error.message}"
            time.sleep(_POLL_SECONDS)
    while (container := docker.container(recorded.id)) is not None and container.state.running:
        health = container.state.health
        if health is None or health.status != "starting" or time.monotonic() >= deadline:
            return ""
        time.sleep(_POLL_SECONDS)
    return f"{recorded.name} has exited again"


def _for_each(action: Callable[[StoppedContainer], str | None], wave: Sequence[StoppedContainer]) -> list[str | None]:
    with ThreadPoolExecutor(len(wave)) as pool:
        return list(pool.map(action, wave))
