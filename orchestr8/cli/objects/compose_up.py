"""One run of `compose up`: validate the project, inspect its images, and apply its pods in dependency order."""

from __future__ import annotations

import contextlib
import dataclasses
import json
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from functools import partial

import click

from orchestr8.api.apply.last_applied import LAST_APPLIED
from orchestr8.api.machinery.conditions import document_has_finished
from orchestr8.api.pods.confinement import is_safe_sysctl
from orchestr8.api.well_known import BEFORE_MIGRATION, DOCKER_OPTIONS, RESTART_POLICY
from orchestr8.cli.display import output
from orchestr8.cli.display.wrapping import echo
from orchestr8.cli.failures import NOT_FOUND, Failure
from orchestr8.cli.objects import files
from orchestr8.cli.objects.compose_images import ImageFindings, ProjectImages
from orchestr8.cli.objects.compose_imported import require_own_data
from orchestr8.cli.objects.compose_project import CLAIM, KINDS, WORKLOADS, ProjectObjects, key_of
from orchestr8.cli.objects.compose_routes import ImportedRoutes
from orchestr8.cli.objects.compose_waiting import ServiceWaiter
from orchestr8.cli.objects.image_inspection import list_nodes
from orchestr8.cli.transport.http import MERGE
from orchestr8.cli.verbs.apply import ApplyResult, apply_manifest
from orchestr8.client.manifests import Manifest
from orchestr8.compose.cluster_inputs import IMAGE_VOLUMES, RECREATED, recreation_times
from orchestr8.compose.container import is_pulled_at_up
from orchestr8.compose.convert import ConvertedProject, ExternalObject, convert
from orchestr8.compose.inputs_digest import digest_of, recorded_key
from orchestr8.compose.live import annotation, claims_apart, recorded_state, service_of, services_in
from orchestr8.compose.objects import SPEC_DIGEST, Object, claims_in, filled, label_value
from orchestr8.compose.project import Project
from orchestr8.compose.restore_point import restore_point_request
from orchestr8.compose.storage import BindSources
from orchestr8.errors import Forbidden, Orchestr8Error

_CONFLICT = 4


@dataclasses.dataclass(frozen=True, slots=True, kw_only=True)
class UpOptions:
    """The flags of `compose up`. ``force_recreate`` and ``allow_data_loss`` apply to the ``chosen`` services."""

    chosen: tuple[str, ...]
    wait_seconds: float
    pull: str
    force_recreate: bool
    allow_data_loss: bool
    remove_orphans: bool
    dry_run: bool
    built_volumes: Mapping[str, Sequence[str]] = dataclasses.field(default_factory=dict)  # of each image just built
    check: Callable[[Sequence[str]], None] = lambda _: None  # raises Failure to end the wait for these services
    shown_warnings: Sequence[str] = ()
    adjust: Callable[[ConvertedProject], None] = lambda _: None  # edits the objects before they are applied
    # Gets the names of the new claims, each with the function that creates it, before anything changes.
    prepare_claims: Callable[[Mapping[str, Callable[[], None]]], None] | None = None


class ComposeUp:
    """Brings the cluster in line with a project. No service is changed until everything is validated."""

    def __init__(self, objects: ProjectObjects, project: Project, sources: BindSources, options: UpOptions) -> None:
        self._objects, self._cluster = objects, objects.cluster
        self._project, self._sources, self._options = project, sources, options
        self.deadline = self._cluster.clock.monotonic_seconds() + options.wait_seconds
        self._live = {key_of(each): each for each in objects.of_kinds(*KINDS)}
        self._workloads = [each for each in self._live.values() if each["kind"] in WORKLOADS]
        claims = [each for each in self._live.values() if each["kind"] == CLAIM]
        self._key = recorded_key(project.name, self._live.values(), self._cluster.random_bytes(32))
        self._state = dataclasses.replace(
            recorded_state(project, self._workloads, claims),
            may_always_pull=options.pull in ("policy", "always"),
            digest_key=self._key,
        )
        self._nodes = list_nodes(self._cluster)
        self._warned = set(options.shown_warnings)
        self._changed: dict[str, bool] = {}  # the workloads that were written, and whether each has a new revision

    def run(self) -> None:
        """Validate everything, apply the changes, and wait until every service is running."""
        require_own_data(self._objects, self._project, self._live.values())
        routes = ImportedRoutes(self._objects, self._project)
        self._warned |= routes.obsolete_warnings
        conversion = self.prepare()
        # The routes change first, so that a new access restriction already applies to the new pods.
        routes.apply(self.deadline, remove_orphans=self._options.remove_orphans, dry_run=self._options.dry_run)
        if conversion is not None:
            self.apply(conversion)

    def prepare(self) -> ConvertedProject | None:
        """Do everything that changes no service. Return the objects to apply, or None after a dry run."""
        conversion = self._convert()
        for external in conversion.externals:
            self._require_external(external)
        self._require_capable_nodes(conversion)
        self._split_workloads(conversion)
        has_namespace = self._objects.ensure_namespace(self._options.dry_run)
        if self._options.dry_run:
            self._prepare_claims(conversion)
            self._show_changes(self._convert(self._forced()), has_namespace)
            return None
        validated = self._documents(conversion)
        self._validate(validated)
        conversion = self._with_images(conversion)
        self._validate([each for each in self._documents(conversion) if each not in validated])
        self._require_claims_together(conversion)
        self._prepare_claims(conversion)
        return conversion

    def apply(self, conversion: ConvertedProject) -> None:
        split = self._split_workloads(conversion)
        self._live = {key: each for key, each in self._live.items() if each not in split}
        self._request_restore_point(conversion)
        with self.explaining_interruption():
            self._objects.delete(split, self.deadline)
            self._apply_project(conversion)

    @contextlib.contextmanager
    def explaining_interruption(self) -> Iterator[None]:
        """If the user interrupts the block, say what has changed and how to continue."""
        try:
            yield
        except KeyboardInterrupt:
            changed = ", ".join(self._changed) or "no service yet"
            echo(f"\nThe project may be only partly updated, and nothing was undone. Changed: {changed}.", err=True)
            click.echo("To finish the update, run the same command again.", err=True)
            for text in (text for text, can_roll_back in self._changed.items() if can_roll_back):
                click.echo(f"To go back: orchestr8 rollback {text} -n {self._cluster.namespace}", err=True)
            raise

    def _request_restore_point(self, conversion: ConvertedProject) -> None:
        """Have the volumes snapshotted before a Job runs. The snapshot at a change of image would be too late."""
        jobs = [
            owner
            for owner, (*_, each) in conversion.services.items()
            if each["kind"] == "Job" and (key_of(each) not in self._live or self._is_outdated_job(each))
        ]
        if (request := restore_point_request(conversion, self._live, jobs)) is None:
            return
        workload, images = request
        path = self._cluster.path(self._objects.ref(*key_of(workload)))
        for value in (" ".join([self._cluster.clock.now().isoformat(), *images]), None):
            patch = {"metadata": {"annotations": {BEFORE_MIGRATION: value}}}
            self._warn(self._cluster.api.request("PATCH", path, patch, content_type=MERGE).warnings)

    def _prepare_claims(self, conversion: ConvertedProject) -> None:
        if self._options.prepare_claims is None or not (claims := self._new_claims(conversion)):
            return
        started = self._cluster.clock.monotonic_seconds()
        self._options.prepare_claims({key_of(each)[1]: partial(self._apply_all, [each]) for each in claims})
        self.deadline += self._cluster.clock.monotonic_seconds() - started  # a prompt or a restore can take any time
        self._live |= {key_of(each): each for each in self._objects.of_kinds(CLAIM)}

    def _warn(self, warnings: Iterable[str]) -> None:
        new = [each for each in dict.fromkeys(warnings) if each not in self._warned]
        output.print_warnings(new)
        self._warned.update(new)

    def _convert(self, recreated: Iterable[str] = ()) -> ConvertedProject:
        """Convert the project such that the pods of these services, and those that restart with them, are replaced."""
        conversion, now = convert(self._project, self._sources, self._state), self._cluster.clock.now().isoformat()
        stamps = recreation_times(conversion.pods.values(), self._state.recreated, dict.fromkeys(recreated, now))
        if stamps != filled(**self._state.recreated):
            conversion = convert(self._project, self._sources, dataclasses.replace(self._state, recreated=stamps))
        self._options.adjust(conversion)
        self._warn(conversion.warnings)
        return conversion

    def _is_chosen(self, name: str) -> bool:
        return not self._options.chosen or name in self._options.chosen

    def _forced(self) -> set[str]:
        return set(filter(self._is_chosen, self._project.services)) if self._options.force_recreate else set()

    # -- images ---------------------------------------------------------------------------------------------

    def _with_images(self, before: ConvertedProject) -> ConvertedProject:
        """Pull and inspect the images, and convert the project again with the results."""
        images, pull = ProjectImages(self._objects, before, self._nodes, self.deadline), self._options.pull
        if pull == "always":
            images.pull(self._project.services)
        elif pull == "policy" and images.can_pull():
            images.pull(name for name, service in self._project.services.items() if is_pulled_at_up(service))
        findings = images.inspect(self._state.image_volumes, self._options.built_volumes, may_pull=pull != "never")
        self._state = dataclasses.replace(self._state, image_volumes={**self._state.image_volumes, **findings.volumes})
        conversion = self._convert(findings.outdated | self._forced())
        if self._forget_replaced_digests(conversion):
            conversion = self._convert(findings.outdated | self._forced())
        self._protect_unsaved_data(before, conversion, findings)
        return conversion

    def _forget_replaced_digests(self, conversion: ConvertedProject) -> bool:
        """Give pods that are replaced anyway a keyed digest. Return whether that may change the conversion."""
        workloads = (each[-1] for each in conversion.services.values() if conversion.keys)
        replaced = {digest_of(each) for each in workloads if digest_of(each) and not self._keeps_pods(each)}
        key = dataclasses.replace(self._key, running=self._key.running - replaced)
        self._state = dataclasses.replace(self._state, digest_key=key)
        return key != self._key

    def _protect_unsaved_data(
        self, before: ConvertedProject, conversion: ConvertedProject, findings: ImageFindings
    ) -> None:
        """Keep each pod that has data outside any claim. Raises Failure if the user's changes would replace it."""
        for owner, group in conversion.pods.items():
            for name in (each for each in group.members if each in findings.unsaved):
                if self._options.allow_data_loss and self._is_chosen(name):
                    continue
                container, paths = findings.unsaved[name]
                where = (
                    f"keeps {', '.join(paths)} in a VOLUME of its image"
                    if paths
                    else "may keep data in a VOLUME of its image"
                )
                problem = f"{name} {where}, which has no claim and is deleted with the pod"
                source = f"{container.pod['metadata']['name']}:{paths[0] if paths else 'PATH'}"
                copy = f"orchestr8 cp -n {self._cluster.namespace} {source} ./saved"
                hint = f"save the data (`{copy}`), run `orchestr8 compose up --allow-data-loss {name}`, and restore it"
                stamps = {
                    annotation(each.services[owner][-1]["spec"]["template"], RECREATED) for each in (before, conversion)
                }
                candidates = (before.services[owner][-1], before.bare_workloads[owner]) if len(stamps) == 1 else ()
                if (same := next(filter(self._keeps_pods, candidates), None)) is None:
                    raise Failure(f"{problem}; no service was changed", hint, _CONFLICT)
                self._warn([f"{problem}; the pod is left as it is. To give it a claim, {hint}"])
                conversion.services[owner][-1] = same

    def _keeps_pods(self, workload: Object) -> bool:
        live = self._live.get(key_of(workload))
        if live is None or live["kind"] == "Job":
            return live is not None and not self._is_outdated_job(workload)
        return bool(self._apply(workload, dry_run=True).value["spec"]["template"] == live["spec"]["template"])

    # -- validation -----------------------------------------------------------------------------------------

    def _require_external(self, external: ExternalObject) -> None:
        found = self._objects.get(external.kind, external.name)
        if found and (not external.item or external.item in {**found.get("data", {}), **found.get("binaryData", {})}):
            return
        namespace = self._cluster.namespace
        verb = {"Secret": "secret generic", "ConfigMap": "configmap"}.get(external.kind)
        hint = f"orchestr8 create {verb} {external.name} -n {namespace} --from-file={external.item}=FILE"
        hint = hint if verb else f"create that claim in namespace {namespace}, or remove `external`"
        with contextlib.suppress(Forbidden):
            if self._objects.get("Namespace", namespace) is None:
                hint = f"orchestr8 create namespace {namespace}; {hint}"
        reason = f"has no key {external.item}" if found else "does not exist"
        raise Failure(f"{external.key} is external, but the {external.kind} {external.name} {reason}", hint, NOT_FOUND)

    def _require_owned(self, document: Object) -> None:
        kind, name = key_of(document)
        if (kind, name) not in self._live and self._objects.get(kind, name):
            raise Failure(
                f"{kind} {name} in namespace {self._cluster.namespace} does not belong to project {self._project.name}",
                "choose another namespace with -n" + (", or set `external: true`" if kind == CLAIM else ""),
                _CONFLICT,
            )

    def _require_capable_nodes(self, conversion: ConvertedProject) -> None:
        """Refuse to send Docker options to a node of an earlier release, which would ignore them."""
        for owner, workload in conversion.bare_workloads.items():
            template = workload["spec"]["template"]
            sysctls = template["spec"].get("securityContext", {}).get("sysctls", ())
            is_plain = not annotation(template, DOCKER_OPTIONS) and all(
                is_safe_sysctl(each["name"]) for each in sysctls
            )
            if not is_plain and self._nodes is not None and self._nodes.older:
                raise Failure(
                    f"{owner} uses devices, sysctls, a user name or a shared pod, which the release on "
                    f"{', '.join(self._nodes.older)} does not support",
                    "finish the upgrade with `orchestr8 upgrade`",
                )

    def _require_claims_together(self, conversion: ConvertedProject) -> None:
        """Refuse to replace running pods with pods that no node can run."""
        workloads = [self._as_applied(objects[-1]) for objects in conversion.services.values()]
        if any(map(claims_in, workloads)) and (moves := claims_apart(workloads, self._objects.claim_nodes())):
            names, namespace = ", ".join(name for name, _ in moves), self._cluster.namespace
            raise Failure(
                f"{names}: the data is on another node than the other mounts of its services; no service was changed",
                "; ".join(f"orchestr8 volume move {name} -n {namespace} --to {to} --stop-pods" for name, to in moves),
                _CONFLICT,
            )

    def _split_workloads(self, conversion: ConvertedProject) -> list[Object]:
        """Return the workloads that a service is leaving. They are deleted first, so that it never runs twice."""
        owners = {
            label_value(name): label_value(owner) for owner, pod in conversion.pods.items() for name in pod.members
        }
        split = []
        for workload in self._workloads:
            owner, *others = services_in(workload["spec"]["template"])
            if leaving := [name for name in others if owners.get(name, owner) != owner]:
                is_orphan = owner not in map(label_value, self._project.all_services)
                if owner not in owners and not (is_orphan and self._options.remove_orphans):
                    hint = "add --remove-orphans" if is_orphan else f"update {owner} in the same command"
                    raise Failure(f"{leaving[0]} still runs in the pod of {owner}", hint, _CONFLICT)
                split.append(workload)
        return split

    def _validate(self, documents: list[Object]) -> None:
        for each in documents:
            self._require_owned(each)
            if not self._is_outdated_job(each):
                self._warn(self._apply(each, dry_run=True).warnings)

    def _show_changes(self, conversion: ConvertedProject, has_namespace: bool) -> None:
        for each in self._documents(conversion):
            self._require_owned(each)
            verb = "created"
            if has_namespace and not self._is_outdated_job(each):
                result = self._apply(each, dry_run=True)
                self._warn(result.warnings)
                verb = result.verb
            click.echo(f"{self._objects.ref(*key_of(each)).text} {verb} (dry run)")
        self._objects.delete(self._leftovers(conversion, self._options.remove_orphans), self.deadline, dry_run=True)
        click.echo(
            "A dry run does not inspect images, so it shows no newer image and no claim for a new VOLUME.", err=True
        )

    # -- changes --------------------------------------------------------------------------------------------

    def _documents(self, conversion: ConvertedProject) -> list[Object]:
        own = (each for objects in conversion.services.values() for each in objects)
        return [*self._new_claims(conversion), *conversion.keys, *own]

    def _new_claims(self, conversion: ConvertedProject) -> list[Object]:
        """Return the claims to create. Existing ones are left unchanged, because a user may have expanded them."""
        used = {name for objects in conversion.services.values() for name in claims_in(self._as_applied(objects[-1]))}
        return [each for each in conversion.claims if key_of(each) not in self._live and key_of(each)[1] in used]

    def _is_outdated_job(self, document: Object) -> bool:
        """Return whether a Job must be recreated because it has changed or failed."""
        live = self._live.get(key_of(document))
        if live is None or live["kind"] != "Job":
            return False
        conditions = live.get("status", {}).get("conditions") or ()
        has_failed = any((each["type"], each["status"]) == ("Failed", "True") for each in conditions)
        old, new = (
            (annotation(each, SPEC_DIGEST), annotation(each["spec"]["template"], RECREATED))
            for each in (live, document)
        )
        return has_failed or old != new

    def _as_applied(self, document: Object) -> Object:
        """Return the document to apply. A Job that stays keeps its immutable spec, and the volumes recorded for it."""
        live = self._live.get(key_of(document))
        if (
            live is None
            or live["kind"] != "Job"
            or self._is_outdated_job(document)
            or not annotation(live, LAST_APPLIED)
        ):
            return document
        annotations = filled(**{IMAGE_VOLUMES: annotation(live, IMAGE_VOLUMES)})
        annotations |= {key: text for key, text in document["metadata"]["annotations"].items() if key != IMAGE_VOLUMES}
        spec = json.loads(annotation(live, LAST_APPLIED))["spec"]
        return document | {"metadata": document["metadata"] | {"annotations": annotations}, "spec": spec}

    def _belongs_to_selected_service(self, document: Object) -> bool:
        return service_of(document) in map(label_value, self._project.services)

    def _leftovers(self, conversion: ConvertedProject, remove_orphans: bool) -> list[Object]:
        """Return the objects that the services no longer need and, with ``remove_orphans``, those of removed
        services.
        """
        wanted = {key_of(each) for each in conversion.objects}
        unwanted = [each for key, each in self._live.items() if key not in wanted and each["kind"] != CLAIM]
        known = {"", *map(label_value, self._project.all_services)}
        orphans = [each for each in unwanted if service_of(each) not in known]
        if orphans and not remove_orphans:
            names = ", ".join(sorted({service_of(each) for each in orphans}))
            output.print_warnings([f"{names}: no longer in the files but still running; use --remove-orphans"])
        own = self._objects.without_files_of_revisions(list(filter(self._belongs_to_selected_service, unwanted)))
        return own + (orphans if remove_orphans else [])

    def _apply_project(self, conversion: ConvertedProject) -> None:
        leftovers, services = self._leftovers(conversion, self._options.remove_orphans), conversion.services
        waiter = ServiceWaiter(self._objects, conversion, self.deadline, self._options.check)
        self._warn_of_unmounted_claims(conversion)
        self._objects.delete([each for each in leftovers if not self._belongs_to_selected_service(each)], self.deadline)
        self._apply_all([*self._new_claims(conversion), *conversion.keys])
        # Create Services first, because a container may resolve a name that it does not declare as a dependency.
        self._apply_all(each for objects in services.values() for each in objects if each["kind"] == "Service")
        for owner, group in conversion.pods.items():
            waiter.wait_for_dependencies(owner)
            self._start(
                services[owner], [each for each in leftovers if service_of(each) in map(label_value, group.members)]
            )
        for owner in services:
            waiter.wait_until_up(owner)
        self._report_finished_services(conversion)

    def _warn_of_unmounted_claims(self, conversion: ConvertedProject) -> None:
        wanted = {name for objects in conversion.services.values() for name in claims_in(objects[-1])}
        for workload in filter(self._belongs_to_selected_service, self._workloads):
            for name in sorted(claims_in(workload) - wanted):
                self._warn([f"{service_of(workload)} no longer mounts the claim {name}, which keeps its data"])

    def _report_finished_services(self, conversion: ConvertedProject) -> None:
        """Name the services that had already exited. Docker would start them again."""
        active = {service_of(pod) for pod in self._objects.of_kinds("Pod") if not document_has_finished(pod)}
        for owner, objects in conversion.services.items():
            live = self._live.get(key_of(objects[-1]))
            if live is None or label_value(owner) in active or not annotation(live["spec"]["template"], RESTART_POLICY):
                continue
            now = self._cluster.get(self._objects.ref(*key_of(live)))
            if live["spec"]["replicas"] and now["spec"] == live["spec"]:
                click.echo(f"{owner} has finished; to run it again: orchestr8 compose up --force-recreate {owner}")

    def _start(self, objects: list[Object], leftovers: list[Object]) -> None:
        replaced = [each for each in leftovers if each["kind"] in WORKLOADS]
        if self._is_outdated_job(objects[-1]):
            replaced.append(self._live[key_of(objects[-1])])
        self._objects.delete(replaced, self.deadline)
        self._apply_all(each for each in objects if each["kind"] != "Service")
        self._objects.delete([each for each in leftovers if each["kind"] not in WORKLOADS], self.deadline)

    def _apply_all(self, documents: Iterable[Object]) -> None:
        for each in documents:
            text, result = self._objects.ref(*key_of(each)).text, self._apply(each, dry_run=False)
            if each["kind"] in WORKLOADS and result.verb != "unchanged":
                live = self._live.get(key_of(each)) if each["kind"] != "Job" else None
                self._changed[text] = live is not None and live["spec"]["template"] != result.value["spec"]["template"]
            click.echo(f"{text} {result.verb}")
            self._warn(result.warnings)

    def _apply(self, document: Object, *, dry_run: bool) -> ApplyResult:
        manifest = Manifest(f"{self._project.where}: {' '.join(key_of(document))}", self._as_applied(document))
        try:
            return apply_manifest(self._cluster.api, files.place(self._cluster, manifest), dry_run=dry_run)
        except Orchestr8Error as error:
            raise files.manifest_failure(manifest, error) from error
