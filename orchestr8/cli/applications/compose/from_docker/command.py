"""The course of `compose up --from-docker` and of its --undo, including every way in which they can end."""

from __future__ import annotations

import contextlib
from collections.abc import Iterator
from shlex import quote

from orchestr8.api.machinery.conditions import document_has_finished
from orchestr8.applications.plan import WORKLOAD_KINDS
from orchestr8.cli.applications.compose.from_docker import claims, entrances, recovery
from orchestr8.cli.applications.compose.from_docker.engine import EngineClient, local_socket
from orchestr8.cli.applications.compose.from_docker.guard import start_guard
from orchestr8.cli.applications.compose.from_docker.interruptions import (
    SwitchInterrupted,
    interruptible_once,
    surviving_hangup,
    uninterruptible,
)
from orchestr8.cli.applications.compose.from_docker.journal import SwitchJournal, project_lock, read_journal
from orchestr8.cli.applications.compose.from_docker.survey import TakeoverSurvey
from orchestr8.cli.applications.compose.from_docker.takeover import Takeover
from orchestr8.cli.applications.compose.status import show_pods
from orchestr8.cli.objects.workloads.compose_project import CLAIM, ProjectObjects
from orchestr8.cli.output import printing
from orchestr8.cli.output.failures import NOT_FOUND, Failure, reporting_errors, require_root
from orchestr8.cli.output.wrapping import confirm, echo
from orchestr8.compose.from_docker.containers import names_of
from orchestr8.compose.live import services_in
from orchestr8.compose.project import Project
from orchestr8.config import STATE_DIR
from orchestr8.errors import Orchestr8Error

_CONFLICT, _INTERRUPTED = 4, 130
_UNDO = "orchestr8 compose up --from-docker --undo"
_COPY_BACK = "docs/guide/migrate.md#copy-the-data-back"


class MoveCommand:
    """``seconds`` limits each wait, but not the copy."""

    def __init__(self, objects: ProjectObjects, project: str, seconds: float, *, dry_run: bool, yes: bool) -> None:
        require_root("compose up --from-docker")
        if not STATE_DIR.is_dir():
            raise Failure(
                "this host is not a node of the cluster", "run this command on Docker's host, once it has joined"
            )
        self._objects, self._cluster, self._name = objects, objects.cluster, project
        self._seconds, self._dry_run, self._yes = seconds, dry_run, yes

    def move(self, project: Project) -> None:
        docker = EngineClient(local_socket())
        with self._settled() as earlier:
            if earlier is not None and earlier.stage == "moved":
                with self._in_namespace(earlier.namespace):
                    is_running = bool(self._objects.of_kinds(*WORKLOAD_KINDS))
                    kept = [name for name in earlier.claims if self._objects.get(CLAIM, name)]
                if is_running or kept:
                    self._report_moved(docker, earlier, [] if is_running else kept)
                    return
                if earlier.claims:
                    text = "the claims of the last move were deleted, and Docker lacks what was written to them"
                    printing.print_warnings([f"{text}: see `orchestr8 volume list --deleted`"])
            if earlier is not None and earlier.stage == "undone" and earlier.failure:
                printing.print_warnings([f"the last attempt was undone: {earlier.failure}"])
            survey = TakeoverSurvey(self._objects, docker, project)
            survey.show()
            if not self._confirm("Move the project?"):
                return
            with surviving_hangup():
                takeover = Takeover(self._objects, docker, survey, self._seconds)
                with self._explaining_failed_copy():
                    journal = takeover.prepare()
                    start_guard(self._name)
                with uninterruptible():
                    self._switch(takeover, journal)
                show_pods(self._objects, ())
                echo(f"\n{self._name} now runs here. Docker keeps its data as of the move. To go back: {_UNDO}")
                if replaced := ", ".join(survey.plan.replaced):
                    echo(f"Before your next `orchestr8 compose up`, remove {replaced} from the Compose file.")

    def move_back(self) -> None:
        with self._settled() as journal:
            if journal is None:
                raise Failure(f"{self._name} was not moved from Docker on this host", "", NOT_FOUND)
            if journal.stage == "undone":
                self._require_running_in_docker(journal)
                echo(f"{self._name} is already back in Docker.")
                return
            self._cluster.namespace = journal.namespace
            pods = (each for each in self._objects.of_kinds("Pod") if not document_has_finished(each))
            journal.mark_as_running({name for each in pods for name in services_in(each)})
            self._check_return(journal)
            names = ", ".join(each.name for each in journal.containers if each.was_running) or "no container"
            echo(f"This removes the services in namespace {journal.namespace}, and starts {names} in Docker.")
            printing.print_warnings(recovery.describe_changes(journal))
            printing.print_warnings(
                f"{each.name} was not running at the move and is not started, so Traefik's routes may not be served"
                for each in journal.containers
                if each.is_proxy and not each.was_running
            )
            if not self._confirm("Go back to the data that Docker had at the time of the move?"):
                return
            with surviving_hangup(), uninterruptible():
                start_guard(self._name)
                if errors := recovery.undo(self._objects, journal):
                    raise Failure("; ".join(errors), "docker compose up -d")
            self._require_running_in_docker(journal)

    @contextlib.contextmanager
    def _settled(self) -> Iterator[SwitchJournal | None]:
        """Lock the project, end a switch that was interrupted, and yield the last journal."""
        with project_lock(self._name, self._seconds):
            journal = read_journal(self._name)
            if journal is not None and not journal.is_finished:
                if self._dry_run:
                    raise Failure("an earlier move was interrupted", "run the command without --dry-run", _CONFLICT)
                with surviving_hangup(), uninterruptible(), self._in_namespace(journal.namespace):
                    recovery.settle(self._objects, journal)
            yield journal

    @contextlib.contextmanager
    def _in_namespace(self, namespace: str) -> Iterator[None]:
        chosen, self._cluster.namespace = self._cluster.namespace, namespace
        try:
            yield
        finally:
            self._cluster.namespace = chosen

    def _running_in_docker(self, docker: EngineClient) -> str:
        return names_of(each for each in docker.containers() if each.belongs_to(self._name) and each.state.running)

    def _require_running_in_docker(self, journal: SwitchJournal) -> None:
        if not self._running_in_docker(EngineClient(journal.docker_socket)):
            raise Failure(f"{self._name} is back in Docker, but it is stopped there", "docker compose start")

    def _report_moved(self, docker: EngineClient, journal: SwitchJournal, idle_claims: list[str]) -> None:
        """``idle_claims`` are the claims of a project that is down."""
        text = f"{self._name} was already moved to namespace {journal.namespace}"
        up = f"orchestr8 compose up -n {journal.namespace}"
        if running := self._running_in_docker(docker):
            trash = (
                f"`orchestr8 delete pvc {' '.join(map(quote, idle_claims))} -n {journal.namespace}` and move it again"
            )
            raise Failure(
                f"{text}, but Docker also runs {running}, on its own copy of the data",
                "if the claims have the current data, run `docker compose stop` and omit --from-docker. Only if "
                f"Docker has it, run {trash if idle_claims else f'`{_UNDO}`'}",
                _CONFLICT,
            )
        if idle_claims:
            message = f"{text}, where it is down. Its current data is in the claims {', '.join(idle_claims)}"
            raise Failure(message, f"to start it, omit --from-docker: {up}", _CONFLICT)
        if journal.namespace != self._cluster.namespace:
            raise Failure(text, f"to update it: {up}", _CONFLICT)
        echo(f"{text}. To update it, omit --from-docker.")

    def _confirm(self, question: str) -> bool:
        if self._dry_run:
            echo("Nothing was changed (dry run).")
        elif not self._yes:
            confirm(question)
        return not self._dry_run

    @contextlib.contextmanager
    def _explaining_failed_copy(self) -> Iterator[None]:
        try:
            yield
        except BaseException:
            echo("\nThe project in Docker was not touched. The same command continues the copy.", err=True)
            self._reconnect()
            with contextlib.suppress(Orchestr8Error):
                claims.release(self._objects)
            raise

    def _switch(self, takeover: Takeover, journal: SwitchJournal) -> None:
        try:
            with reporting_errors(), interruptible_once():
                takeover.switch(journal)
                takeover.open(journal)
        except SwitchInterrupted:
            if not journal.has_opened:
                raise self._undo(journal, Failure("the move was interrupted", "", _INTERRUPTED)) from None
            self._reconnect()
            recovery.settle(self._objects, journal)
            message = "the move was finished, because clients may already have written here, but it was not checked"
            raise Failure(message, f"check the project; to go back: {_UNDO}", _INTERRUPTED) from None
        except Failure as failure:
            raise self._undo(journal, failure) from failure
        recovery.finish(self._objects, journal)

    def _undo(self, journal: SwitchJournal, cause: Failure) -> Failure:
        """Go back to Docker, and return the error to report."""
        echo("\nGoing back to Docker", err=True)
        journal.failure = cause.message
        self._reconnect()
        try:
            with reporting_errors():
                errors = recovery.undo(self._objects, journal)
        except Failure as error:
            message = f"{cause.message}\nThe project is not back in Docker yet: {error.message}"
            return Failure(message, "this is retried in the background; check it with `docker compose ps`")
        with contextlib.suppress(Orchestr8Error):
            claims.release(self._objects)
        if errors:
            return Failure("\n".join([cause.message, *errors]), "docker compose up -d")
        # Most hints name pods, which are gone now.
        is_about_pods = journal.has_started and not journal.has_opened
        return Failure(
            cause.message, "fix the cause and run the command again" if is_about_pods else cause.hint, cause.exit_code
        )

    def _reconnect(self) -> None:
        """Replace the connection, on which an interrupted request may still get its response."""
        self._cluster.api.close()
        self._cluster.api = self._cluster.new_api_client()

    def _check_return(self, journal: SwitchJournal) -> None:
        """Raise Failure unless Docker can take the project back."""
        docker = EngineClient(journal.docker_socket)
        volumes, problems = docker.volume_names(), []
        if gone := [name for name in journal.docker_volumes.values() if name not in volumes]:
            problems.append(f"Docker's volumes are gone ({', '.join(gone)}), so it would start without data")
        needed = [each for each in journal.containers if each.was_running] or journal.containers
        if gone := [each.name for each in needed if not docker.container(each.id)]:
            problems.append(f"Docker no longer has the containers {', '.join(gone)}")
        if problems and journal.claims:
            # Volumes that still exist are outdated, and Docker may even have created them again, empty.
            raise Failure(
                f"{'. '.join(problems)}. Nothing was changed, and the current data is in the claims "
                f"{', '.join(journal.claims)}",
                "keep the project here, or copy the data back before Docker starts: save each claim with `orchestr8 "
                f"volume backup {quote(journal.claims[0])} -n {journal.namespace} -o {quote(journal.claims[0])}.tar`, "
                f"and unpack it into its volume after `docker compose create` ({_COPY_BACK})",
                NOT_FOUND,
            )
        if problems:
            hint = (
                f"run `orchestr8 compose down -p {quote(self._name)} -n {journal.namespace}`, then `docker compose up "
                "-d`"
            )
            raise Failure(problems[0], hint, NOT_FOUND)
        needs_ports = any(each.is_proxy and each.was_running for each in journal.containers)
        if needs_ports and (others := entrances.other_ingresses(self._cluster, journal)):
            message = f"Traefik needs the ports of Ingress, which also serves {', '.join(others)}"
            raise Failure(message, "move those projects back first, or delete their Ingresses", _CONFLICT)
