"""What the stored objects, the git source and the operations say about one application. Pure."""

from __future__ import annotations

import datetime as dt
from collections.abc import Iterator
from functools import cached_property
from shlex import quote

from msgspec.structs import replace

from orchestr8.api.application import (
    BACKED_UP,
    DOWN,
    HEALTHY,
    NO_DATA,
    NOT_BACKED_UP,
    PARTLY_BACKED_UP,
    PODS_UNAVAILABLE,
    RELEASING,
    SLEEPING,
    STOPPED,
    Application,
    ApplicationSpec,
    ApplicationStatus,
    PendingOptions,
    ReleaseSummary,
    SpecOnlyOptions,
    UpdateOptions,
)
from orchestr8.api.encoding import codec
from orchestr8.api.network.ingress import Ingress
from orchestr8.api.network.service import Service
from orchestr8.api.operation import CANCELLED, FAILED, FINAL_PHASES, RELEASE, REWIND, SUCCEEDED, Operation
from orchestr8.api.storage.backup_status import read_backup_status
from orchestr8.api.storage.unprotected_data import EXCLUDED, TEMPORARY, UnprotectedData
from orchestr8.api.storage.volume import PersistentVolume
from orchestr8.api.well_known import CHANGE_CAUSE
from orchestr8.api.workloads.autoscaling import HorizontalPodAutoscaler
from orchestr8.api.workloads.replicas import Deployment
from orchestr8.applications.calls import recorded_calls
from orchestr8.applications.git_release import FollowRequest
from orchestr8.applications.hosts import redirected_hosts
from orchestr8.applications.objects import main_container
from orchestr8.applications.origin import recorded_origin
from orchestr8.applications.recorded_options import recorded_rehearsal, recorded_sleep
from orchestr8.applications.spec import container_spec, deployed_source, with_branch
from orchestr8.applications.variables import hidden_variables
from orchestr8.applications.version_names import version_name
from orchestr8.compose.objects import ingress_name
from orchestr8.master.access.operation_requests import operations_in
from orchestr8.master.applications.data_at_risk import DataAtRisk, data_at_risk
from orchestr8.master.applications.health import HealthJudge, HealthVerdict, served_hosts, site_verdicts, title_of
from orchestr8.master.sources import record
from orchestr8.master.sources.release_history import KEPT_CAUSE, with_outcomes
from orchestr8.master.state.application_members import ApplicationMembers, find_application
from orchestr8.master.state.cluster_settings import cluster_settings
from orchestr8.master.state.concealment import reveal
from orchestr8.master.state.lost_databases import known_databases
from orchestr8.master.volume_rules.unprotected import unprotected_among


class ObservedApplication(ApplicationMembers):
    @cached_property
    def source(self) -> record.Source | None:
        source = record.read(self.view, record.key_of(self.namespace, self.name))
        return with_outcomes(self.view, source) if source and source.application else None

    @cached_property
    def branch(self) -> FollowRequest | None:
        followed = self.source.application if self.source else None
        return reveal(self.view, followed.options, FollowRequest) if followed else None

    @property
    def awaits_commit(self) -> bool:
        """Return whether no release with the branch's latest options has ended yet."""
        if self.source is None or (followed := self.source.application) is None or not followed.has_new_options:
            return False
        ended = (each for each in followed.releases[:1] if each.phase in FINAL_PHASES)
        return all(each.generation < followed.options_generation for each in ended)

    @cached_property
    def releases(self) -> list[Operation]:
        wanted = {(RELEASE, f"{kind}/{self.name}") for kind in ("deployment", "application")}
        found = (each for each in self._operations if (each.spec.type, each.spec.target) in wanted)
        return sorted(found, key=lambda each: each.status.arrival)

    @property
    def unfinished(self) -> list[Operation]:
        return [each for each in self.releases if not each.is_finished]

    @cached_property
    def image(self) -> str:
        return str(main_container(codec.to_builtins(self.workloads[0]))["image"]) if self.workloads else ""

    @property
    def updates(self) -> UpdateOptions:
        """Return the options for the running release and for a watch. New ones already apply to their own release."""
        released, pending = self.options
        is_running = pending and pending[0].operation in ("", *(each.name for each in self.unfinished[:1]))
        return (pending[0].applied_to(released) if is_running else released).updates

    @cached_property
    def options(self) -> tuple[SpecOnlyOptions, tuple[PendingOptions, ...]]:
        """Return the options of the successful releases, and the changes of the unfinished ones.

        Only the Application holds these options, so no rollback changes them, and no clone inherits them.
        """
        if (app := find_application(self.view, self.namespace, self.name)) is None:
            return SpecOnlyOptions(), ()
        released, pending = app.active_options, list[PendingOptions]()
        if app.status.pending_options and (current := self._with_releases(app).current_release):
            phases = {each.name: each.status.phase for each in self.releases} | {current.operation: current.phase}
            for each in app.status.pending_options:
                operation = each.operation or current.operation
                if (phase := phases.get(operation, CANCELLED)) == SUCCEEDED:
                    released = each.applied_to(released)
                elif phase not in FINAL_PHASES:
                    pending.append(replace(each, operation=operation))
        return released if self.workloads or self.source or app.status.version else SpecOnlyOptions(), tuple(pending)

    @cached_property
    def spec(self) -> ApplicationSpec:
        spec, site = ApplicationSpec(), ingress_name(self.name) if self.project else self.name
        workloads = [codec.to_builtins(each) for each in self.workloads]
        if self.deployment is not None:
            claims, followers = ([*map(codec.to_builtins, each)] for each in (self.claims, self.followers))
            spec = container_spec(workloads[0], claims, followers, [each.metadata.name for each in self.databases])
            scaled = {e.spec.scale_target_ref.name for e in self.view.list(HorizontalPodAutoscaler, self.namespace)}
            workers = tuple(replace(each, replicas=None) if each.name in scaled else each for each in spec.workers)
            spec = replace(spec, replicas=None if self.name in scaled else spec.replicas, workers=workers)
            if self._is_stopped_for_now() and (app := find_application(self.view, self.namespace, self.name)):
                spec = replace(spec, replicas=app.spec.replicas)
        elif self.project:
            service = self.view.get(Service, self.namespace, site)
            port = service.spec.ports[0].target_port if service and service.spec.ports else None
            command = self.branch.release.release_command if self.branch else ""
            spec = ApplicationSpec(port=port if isinstance(port, int) else None, release_command=command or "")
        if workloads:
            origin = next(filter(None, map(recorded_origin, workloads)), None)
            spec = replace(spec, source=deployed_source(origin, self.image, self.project))
            rehearse, paths = recorded_rehearsal(workloads)
            spec = replace(spec, rehearse=rehearse, rehearse_paths=paths, calls=recorded_calls(workloads))
            spec = replace(spec, sleep_after=recorded_sleep(workloads))
        for ingress in (each for each in self.labelled(Ingress) if each.metadata.name == site):
            spec = replace(
                spec, hosts=served_hosts(ingress), redirects=tuple(redirected_hosts(codec.to_builtins(ingress)))
            )
        spec = self.options[0].put_into(spec)
        return with_branch(spec, self.branch) if self.branch else spec

    def status(self, app: Application, now: dt.datetime) -> ApplicationStatus:
        status = self._with_releases(app)
        if status.pending_options:
            status = replace(status, active_options=self.options[0], pending_options=self.options[1])
        if status.active_options == SpecOnlyOptions.of(app.spec):
            status = replace(status, active_options=None)
        verdict, hosts = self._health(status, now), {host for e in self.labelled(Ingress) for host in served_hosts(e)}
        failures = (each for each in status.site_failures if each.host in hosts and verdict.health != STOPPED)
        waiting = (each.name for each in status.images if each.waiting and app.updates.every_seconds)
        return replace(
            status,
            urls=tuple(dict.fromkeys(self._urls())),
            health=verdict.health,
            reason=verdict.reason,
            message=verdict.message,
            remedy=verdict.remedy,
            since=status.since if verdict.reason == status.reason else now.replace(microsecond=0),
            site_failures=tuple(failures),
            version=status.version
            if not self.workloads or (status.version and self._may_run_earlier_version())
            else self._version(),
            update=",".join(each.rpartition("/")[2] for each in waiting),
            last_backup=self._last_backup(),
            data=self._data_state(),
            at_risk=self.at_risk(now).text,
            unprotected=tuple(each.describe() for each in self._unprotected),
            workloads=tuple(map(title_of, (*self.workloads, *self.followers))),
            hidden_variables=tuple(
                hidden_variables(self.name, codec.to_builtins(self.deployment)) if self.deployment else ()
            ),
            claims=tuple(each.metadata.name for each in self.claims),
            databases=tuple(each.metadata.name for each in self.databases),
            known_databases=known_databases(self, status.known_databases),
        )

    @cached_property
    def _operations(self) -> list[Operation]:
        return operations_in(self.view, self.namespace)

    def _may_run_earlier_version(self) -> bool:
        main = self.workloads[0]
        if self.unfinished or not isinstance(main, Deployment):
            return bool(self.unfinished)
        is_observed = main.status.observed_generation == main.metadata.generation
        return not is_observed or (main.status.replicas or 0) > (main.status.updated_replicas or 0)

    def _is_stopped_for_now(self) -> bool:
        """The spec must not record that an operation has stopped the pods, or the next edit would keep them stopped."""
        running = (each for each in self._operations if not each.is_finished)
        stops = any(each.stopped_deployment == self.name or each.spec.type == REWIND for each in running)
        return stops and self.deployment is not None and not self.deployment.spec.replicas

    def _version(self) -> str:
        return version_name(self.workloads[0].metadata.annotations.get(CHANGE_CAUSE, ""), [self.image])

    def _with_releases(self, app: Application) -> ApplicationStatus:
        current, good = app.status.current_release, app.status.last_good_release
        for each in self.releases:
            status, created = each.status, app.obj.metadata.creation_timestamp
            if each.is_finished and status.updated_at and created and status.updated_at < created:
                continue  # it belongs to an earlier application with this name, or adoption has recorded it
            image = (status.result if isinstance(status.result, dict) else each.spec.parameters).get("image", "")
            summary = ReleaseSummary(
                operation=each.name,
                version=version_name(status.change_cause.removeprefix(KEPT_CAUSE), [str(image)]),
                phase=status.phase,
                message=status.message if each.is_finished else "",
                started_at=each.obj.metadata.creation_timestamp,
                arrival=status.arrival,
            )
            if status.phase == SUCCEEDED and (good is None or good.arrival <= status.arrival):
                good = summary
            if current is None or current.arrival <= status.arrival:
                is_awaited = current and not current.operation and current.phase != FAILED
                is_same = is_awaited or (current and current.operation == each.name)
                current = replace(summary, generation=current.generation if current and is_same else 0)
        if current and current.phase not in FINAL_PHASES and not self.unfinished:
            if not self.awaits_commit:
                current = replace(current, phase=CANCELLED, message="its operation or git source was deleted")
            elif self.source and self.source.status.error:
                current = replace(current, phase=FAILED, message=self.source.status.error)
        return replace(app.status, current_release=current, last_good_release=good)

    def _health(self, status: ApplicationStatus, now: dt.datetime) -> HealthVerdict:
        """A failed release that was undone leaves the application healthy, so only the message names it."""
        current, note = status.current_release, self.source.status.error if self.source else ""
        if self.unfinished or (self.awaits_commit and not note):
            failing = next(site_verdicts(self, status.site_failures), HealthVerdict(RELEASING, RELEASING))
            return failing._replace(health=RELEASING)
        if current and current.phase == FAILED:
            note = note or f"the last release failed: {current.message}"
        if not self.workloads and not status.version:  # the release has reported its failure
            return HealthVerdict(DOWN, "NotReleased", note or "no release has created it")
        if not self.workloads:
            remedy = f"orchestr8 delete app {quote(self.name)} -n {self.namespace}  # or deploy it again"
            return HealthVerdict(DOWN, PODS_UNAVAILABLE, "its workloads were deleted", remedy)
        verdict = HealthJudge(self, status, self._operations, now).verdict()
        notes = (verdict.message, note) if verdict.health in (HEALTHY, SLEEPING) else (verdict.message or note,)
        return verdict._replace(message="; ".join(filter(None, notes)))

    def _urls(self) -> Iterator[str]:
        ports = cluster_settings(self.view).spec.ingress
        for ingress in self.labelled(Ingress):
            scheme, port = ("https", ports.https_port) if ingress.spec.tls else ("http", ports.http_port)
            yield from (
                f"{scheme}://{host}{'' if port in (None, 80, 443) else f':{port}'}" for host in served_hosts(ingress)
            )

    @cached_property
    def _unprotected(self) -> list[UnprotectedData]:
        return unprotected_among(self.view, (*self.workloads, *self.followers, *self.databases))

    @cached_property
    def _protected(self) -> list[PersistentVolume]:
        left_out = {each.claim for each in self._unprotected}
        names = (each.spec.volume_name or "" for each in self.claims if each.metadata.name not in left_out)
        return list(filter(None, (self.view.get(PersistentVolume, "", each) for each in names)))

    @cached_property
    def _backup_times(self) -> list[dt.datetime]:
        """Return when each protected claim was last backed up."""
        return [last.at for each in self._protected if (last := read_backup_status(each).last)]

    def at_risk(self, now: dt.datetime) -> DataAtRisk:
        return data_at_risk(self.view, self._protected, self._unprotected, now)

    def _last_backup(self) -> dt.datetime | None:
        is_covered = all(each.reason in (EXCLUDED, TEMPORARY) for each in self._unprotected)
        return min(self._backup_times).replace(microsecond=0) if self._backup_times and is_covered else None

    def _data_state(self) -> str:
        if self._unprotected:
            return PARTLY_BACKED_UP if self._backup_times else NOT_BACKED_UP
        return BACKED_UP if self._backup_times else NO_DATA
