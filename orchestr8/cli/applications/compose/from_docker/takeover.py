"""Applies a plan: copies the data while Docker runs the project, then switches."""

from __future__ import annotations

import time
from pathlib import Path

from orchestr8.api.well_known import USED
from orchestr8.applications.plan import object_key
from orchestr8.applications.project_request import UpOptions
from orchestr8.cli.applications.app_releases import preview_release, run_release
from orchestr8.cli.applications.compose.from_docker import claims, entrances
from orchestr8.cli.applications.compose.from_docker.engine import EngineClient, listening_ports
from orchestr8.cli.applications.compose.from_docker.images import allow_start, copy_image, record_images
from orchestr8.cli.applications.compose.from_docker.journal import StoppedContainer, SwitchJournal
from orchestr8.cli.applications.compose.from_docker.mirror import MirrorRound, TreeMirror
from orchestr8.cli.applications.compose.from_docker.recovery import stop_containers
from orchestr8.cli.applications.compose.from_docker.routes import apply_all, validate_route_objects
from orchestr8.cli.applications.compose.from_docker.survey import TakeoverSurvey
from orchestr8.cli.applications.compose.release import project_release
from orchestr8.cli.hosts.firewall.ports import open_ingress
from orchestr8.cli.objects.workloads.compose_project import ProjectObjects
from orchestr8.cli.output import printing
from orchestr8.cli.output.failures import CHECK_FAILED, Failure
from orchestr8.cli.output.operation_output import OutputPrinter
from orchestr8.cli.output.wrapping import echo
from orchestr8.compose.from_docker.traefik import route_objects, setup_object
from orchestr8.compose.from_docker.traefik_config import is_traefik
from orchestr8.compose.objects import Object, label_value
from orchestr8.util.sizes import format_size

_CONFLICT = 4
_LIVE_ROUNDS = 3  # the first copies, the second verifies, and the third covers the files that had just changed


class Takeover:
    """Call ``prepare``, ``switch`` and ``open`` in this order. Only ``switch`` affects Docker's project."""

    def __init__(self, objects: ProjectObjects, docker: EngineClient, survey: TakeoverSurvey, seconds: float) -> None:
        self._objects, self._cluster, self._docker = objects, objects.cluster, docker
        self._survey, self._plan, self._seconds = survey, survey.plan, seconds
        self._routing = route_objects(self._plan.project.name, self._plan.routes, self._plan.owners)
        if self._routing:
            self._routing.append(setup_object(self._plan.project.name, self._plan.setup))
        self._published = list(filter(entrances.is_entrance, self._plan.conversion.objects))
        self._shown_warnings = set(self._plan.conversion.warnings)
        self._mirrors: dict[str, TreeMirror] = {}
        self._listening: dict[str, set[int]] = {}
        up = UpOptions(pull="missing", docker_host=survey.hostname)
        self._request = project_release(
            self._cluster,
            self._plan.project,
            survey.target.sources,
            seconds,
            up=up,
            image_volumes=self._plan.image_volumes,
        )

    def prepare(self) -> SwitchJournal:
        """Validate the objects and copy everything. Return the journal for the switch, which is not stored yet."""
        plan, node = self._plan, self._survey.node
        if not self._objects.has_namespace():
            self._objects.create_namespace()
        validate_route_objects(self._objects, self._routing)
        for name, image in plan.sources.items():
            copy_image(self._cluster, self._docker, name, image, node)
        self._create_claims()
        self._validate_services()
        directories = claims.mount(self._objects, plan.volumes, node, time.monotonic() + self._seconds)
        self._mirrors = {
            name: TreeMirror(Path(each.mountpoint), directories[name]) for name, each in plan.volumes.items()
        }
        for _ in range(_LIVE_ROUNDS):
            for name in self._mirrors:
                self._copy(name, is_live=True)
        for name in self._mirrors:
            echo(f"volume {plan.volumes[name].name} copied to the claim {name}")
        record_images(self._objects, plan.project.name, plan.images)
        if self._survey.firewall_to_open:
            open_ingress(self._survey.firewall_to_open)
        return self._new_journal()

    def switch(self, journal: SwitchJournal) -> None:
        """Stop the project in Docker, and start it here without its entrances."""
        journal.enter("stopping")
        echo("Stopping the containers in Docker")
        stop_containers(self._docker, journal)
        for name in self._mirrors:
            self._copy(name, is_live=False)
            if (check := self._copy(name, is_live=False)).changes:
                message = f"the claim {name} differs from its volume after the last copy, at {check.example!r}"
                raise Failure(message, "stop any other program that writes to that volume", CHECK_FAILED)
            echo(f"claim {name} is up to date and verified")
        self._require_stopped()
        journal.enter("starting")
        claims.set_state(self._objects, journal.claims, USED)
        if journal.enables_ingress:
            entrances.set_ingress_enabled(self._cluster, True)
        apply_all(self._objects, [each for each in self._routing if not entrances.is_entrance(each)])
        allow_start(self._objects, journal.project, True)
        self._start_services()
        self._require_stopped()

    def open(self, journal: SwitchJournal) -> None:
        """Let clients in, and check that they arrive."""
        deadline = time.monotonic() + self._seconds
        journal.enter("opening")
        # A site can still fail, for example without a certificate, so the published ports stay closed until it works.
        apply_all(self._objects, filter(entrances.is_entrance, self._routing))
        for route, site in self._survey.sites.items():
            entrances.wait_until_served(self._cluster, route, site, deadline)
        apply_all(self._objects, self._published)
        entrances.wait_until_published(self._objects, self._published, self._listening, deadline)

    def _create_claims(self) -> None:
        survey = self._survey
        outdated = [survey.existing[name] for name in survey.outdated]
        for documents in (self._objects.inspection_pods(), outdated):
            self._objects.delete(documents, time.monotonic() + self._seconds)
        claims.report_retired(self._objects, outdated)
        # An external volume's claim gets no labels, so that `down -v` keeps it, as Docker does.
        labels = {object_key(each)[1]: each["metadata"]["labels"] for each in self._plan.conversion.claims}
        for name, size in survey.sizes.items():
            if name not in survey.existing or name in survey.outdated:
                claims.create(self._objects, name, labels.get(name, {}), survey.node, size)

    def _validate_services(self) -> None:
        plan = preview_release(self._cluster, self._request)
        printing.print_warnings(each for each in plan.warnings if each not in self._shown_warnings)
        self._shown_warnings.update(plan.warnings)

    def _copy(self, claim: str, *, is_live: bool) -> MirrorRound:
        volume = self._plan.volumes[claim].name
        with printing.ProgressLine() as progress:
            try:
                return self._mirrors[claim].run_round(
                    is_live=is_live, on_progress=lambda count: progress.update(f"{claim}: read {format_size(count)}")
                )
            except OSError as error:
                raise Failure(f"cannot copy the volume {volume} to the claim {claim}: {error}") from error

    def _new_journal(self) -> SwitchJournal:
        """Read Docker again, because the copy may have taken hours. Raises Failure if the plan no longer fits."""
        plan, survey = self._plan, self._survey
        current = {each.id: each for each in self._docker.containers()}
        own = {key for key, each in current.items() if each.belongs_to(plan.project.name)}
        if not own <= {each.id for each in plan.containers} <= current.keys():
            raise Failure("Docker's containers were replaced during the copy", "run the command again", _CONFLICT)
        waves = [[current[each.id] for each in wave] for wave in plan.waves]
        for each in (current[key] for key in own if current[key].service in plan.owners):
            self._listening.setdefault(label_value(plan.owners[each.service]), set()).update(listening_ports(each))
        return SwitchJournal(
            project=plan.project.name,
            namespace=self._cluster.namespace,
            node=survey.node,
            kubeconfigs=[str(each.absolute()) for each in self._cluster.paths],
            context=self._cluster.access.context,
            docker_socket=self._docker.socket_path,
            waves=[
                [
                    StoppedContainer(
                        id=each.id,
                        name=each.name,
                        service=each.service if each.id in own else "",
                        was_running=each.state.running,
                        restart_policy=each.host_config.restart_policy,
                        is_proxy=is_traefik(each),
                    )
                    for each in wave
                ]
                for wave in waves
            ],
            claims=list(plan.volumes),
            docker_volumes={name: each.name for name, each in plan.volumes.items()},
            host_paths=plan.host_paths,
            entrances=[*filter(entrances.is_entrance, self._routing), *self._published],
            enables_ingress=survey.enables_ingress,
            has_host_ports=any(map(_has_host_ports, plan.conversion.bare_workloads.values())),
        )

    def _require_stopped(self) -> None:
        """Raise Failure if something, such as Watchtower or a timer, has started the project in Docker again."""
        volumes = {each.name for each in self._plan.volumes.values()}
        for each in self._docker.containers():
            if each.state.running and (each.belongs_to(self._plan.project.name) or each.volume_names & volumes):
                raise Failure(f"another program has started {each.name} in Docker", "stop that program", _CONFLICT)

    def _start_services(self) -> None:
        deadline = time.monotonic() + self._seconds
        run_release(self._cluster, self._request, _PrinterWithoutRepeats(self._shown_warnings))
        backends = [each for each in (*self._routing, *self._published) if each["kind"] == "Service"]
        entrances.wait_for_listeners(self._objects, backends, self._listening, deadline)


class _PrinterWithoutRepeats(OutputPrinter):
    """Omits the warnings that the plan has shown, or has left out because the move resolves them."""

    def __init__(self, shown: set[str]) -> None:
        super().__init__()
        self._shown = shown

    def print_line(self, kind: str, text: str) -> None:
        if text not in self._shown:
            super().print_line(kind, text)


def _has_host_ports(workload: Object) -> bool:
    pod = workload["spec"]["template"]["spec"]
    return bool(pod.get("hostNetwork")) or any(each.get("ports") for each in pod["containers"])
