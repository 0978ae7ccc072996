"""Poll the tags of the applications that follow their images, and release each new digest once."""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping
from typing import NamedTuple

import trio
from msgspec.structs import replace

from orchestr8.api.application import UPDATE_CAUSE, Application, FollowedImage
from orchestr8.api.cluster.node import Node
from orchestr8.api.cluster.upgrade_gate import Feature, describe_missing_upgrade, node_versions
from orchestr8.api.core.configuration import Secret
from orchestr8.api.encoding import codec
from orchestr8.api.images.names import parse, with_short_digest
from orchestr8.api.operation import RELEASE, ReleaseParameters
from orchestr8.api.pods.pod import Container, Pod
from orchestr8.api.well_known import ARCHITECTURE_LABEL
from orchestr8.api.workloads.replicas import ReplicaSet
from orchestr8.applications.followed_images import major_tag_pattern, own_labels, pinned_images, with_newest, with_seen
from orchestr8.applications.objects import DeployOptions
from orchestr8.applications.origin import recorded_origin
from orchestr8.applications.project_request import ProjectRequest
from orchestr8.applications.release_request import CHANGE_CAUSE_CHARS, ReleaseRequest, release_target
from orchestr8.applications.update_labels import update_mode
from orchestr8.errors import Conflict, Orchestr8Error
from orchestr8.master.access.identity import Identity
from orchestr8.master.access.updaters import find_updater
from orchestr8.master.apiserver.deps import ApiDeps
from orchestr8.master.applications.observed import ObservedApplication
from orchestr8.master.applications.pods import find_loaded_image
from orchestr8.master.operations.route import new_operation, operation_spec
from orchestr8.master.operations.runner import StartedJob
from orchestr8.master.policy import pod_admission
from orchestr8.master.sleep.waking import wake
from orchestr8.master.state.application_members import find_application
from orchestr8.master.state.batches import TransactionStep, put, transaction, unchanged
from orchestr8.master.state.concealment import conceal, reveal
from orchestr8.master.state.drill_record import is_drill
from orchestr8.master.state.object_state import is_active, pods_of
from orchestr8.master.state.sleep import is_asleep
from orchestr8.master.status.update_waits import impossible_update, update_waits
from orchestr8.master.volume_rules.pod_volumes import is_pinned
from orchestr8.rpc.methods.workers import IMAGES_RESOLVE, TagAnswer, TagLookup
from orchestr8.store.view import View
from orchestr8.util.clock import to_seconds
from orchestr8.util.retries import Backoff

_TICK_SECONDS, _RETRY_SECONDS = 30, 1
_LOOKUP_SECONDS = 100
_PUBLIC_SECONDS_MIN = 60
_AFTER_ERRORS = Backoff(60.0, 3_600.0)


class _UsedTag(NamedTuple):
    """``digests`` are those of the workload's pods and revisions. ``major`` is the pattern for a database's tag.

    ``pods`` has a running one for each architecture. ``labels`` has the workload's own ones, which take precedence over
    those of its image. ``template`` is a pod as the workload would create it.
    """

    pods: Mapping[str, Pod]
    digests: set[str]
    major: str
    labels: Mapping[str, str]
    template: Pod


def is_from_registry(view: View, container: Container) -> bool:
    tag = (container.image or "").partition("@")[0]
    return not (tag.startswith("localhost/") or container.image_pull_policy == "Never" or find_loaded_image(view, tag))


def _used_tags(seen: ObservedApplication) -> Iterator[tuple[str, _UsedTag]]:
    for workload in (each for each in (*seen.workloads, *seen.unshared_databases) if each.kind != "Job"):
        document = codec.to_builtins(workload)
        pods = list(filter(is_active, pods_of(seen.view, workload)))
        revisions = [each for each in seen.view.owned_by(workload.metadata) if isinstance(each, ReplicaSet)]
        names = [each.image for revision in revisions for each in revision.spec.template.spec.containers]
        names += (each.image_id for pod in pods for each in pod.status.container_statuses)
        running = {_architecture(seen.view, each): each for each in reversed(pods) if each.status.phase == "Running"}
        template = Pod(metadata=workload.metadata, spec=workload.spec.template.spec)
        given = origin.source.image if (origin := recorded_origin(document)) and origin.source else ""
        pinned = {*pinned_images([document]).values(), seen.image if seen.deployment and "@" not in given else ""}
        for each in workload.spec.template.spec.containers:
            tag, _, digest = (each.image or "").partition("@")
            if is_from_registry(seen.view, each) and (not digest or each.image in pinned):
                digests = {digest, *(name.rpartition("@")[2] for name in names if name)}
                yield tag, _UsedTag(running, digests, major_tag_pattern(document, tag), own_labels(document), template)


def _architecture(view: View, pod: Pod) -> str:
    node = view.get(Node, "", pod.spec.node_name or "")
    return node.metadata.labels.get(ARCHITECTURE_LABEL, "") if node else ""


def _followed_tags(seen: ObservedApplication) -> dict[str, list[_UsedTag]]:
    """Return the users of each tag that an update would change, or else those that only monitor it."""
    tags: dict[tuple[str, str], list[_UsedTag]] = {}
    for name, used in sorted(_used_tags(seen), key=lambda each: not each[1].pods):
        tags.setdefault((update_mode(used.labels), name), []).append(used)
    return {name: users for mode in ("monitor", "release") for (own, name), users in tags.items() if own == mode}


class ImageFollower:
    """The job for one application. It writes only when a registry's answer changes, so a new leader polls at once."""

    def __init__(self, deps: ApiDeps, app: Application) -> None:
        self._deps = deps
        self._meta = app.obj.metadata
        self._every_seconds = app.updates.every_seconds or 0
        self._answers: dict[str, tuple[float, int, TagAnswer]] = {}  # with their expiry and the failures in a row
        self._checked: dict[str, str] = {}  # the last digest of each tag for which the application has woken

    async def run(self, _: StartedJob) -> None:
        while app := find_application(self._deps.store.view(), self._meta.namespace, self._meta.name):
            seen = ObservedApplication(self._deps.store.view(), self._meta.namespace, self._meta.name)
            # A revocation is stored even during the pause, because it expires.
            user, updater = self._find_user(app), find_updater(seen.view, app)
            is_paused = is_drill(seen.view) or (user and updater and updater.is_login_expired(self._deps.clock.now()))
            if not (app.has_new_spec or app.status.pending_options or seen.unfinished or is_paused):
                if user and seen.workloads and is_asleep(seen.workloads[0]):
                    if await self._has_update(app, seen):
                        await wake(self._deps, seen.namespace, seen.workloads[0].metadata.name)
                        self._checked, self._answers = self._checked | self._newest_digests(), {}
                        continue
                elif not await self._advance(app, seen, user):
                    self._checked = {}
                    await trio.sleep(_RETRY_SECONDS)  # it may fall asleep before the next tick
                    continue
            await trio.sleep(min(self._every_seconds, _TICK_SECONDS))

    async def _has_update(self, app: Application, seen: ObservedApplication) -> bool:
        """Return whether a sleeping application must wake, because only its pods can show whether an update applies."""
        known, has_update = {each.name: each for each in app.status.images}, False
        for name, users in _followed_tags(seen).items():
            image = known.get(name, FollowedImage(name))
            expiry, failures, answer = self._answers.get(name, (0.0, 0, None))
            if answer is None or trio.current_time() >= expiry:
                answer = self._remember(name, await self._look_up_without_pod(name, users[0].template), failures)
            old = {*image.seen, image.waiting, self._checked.get(name), *(e for each in users for e in each.digests)}
            has_update |= bool(answer.digests) and (old.isdisjoint(answer.digests) or self._is_due(image))
        return has_update

    def _newest_digests(self) -> dict[str, str]:
        return {name: answer.digests[0] for name, (_, _, answer) in self._answers.items() if answer.digests}

    async def _advance(self, app: Application, seen: ObservedApplication, user: Identity | None) -> bool:
        """Return False if the Application has changed meanwhile, so that nothing was stored."""
        deps = self._deps
        users = _followed_tags(seen)
        tags = {name: each[0] for name, each in users.items()}
        known = {each.name: each for each in app.status.images}
        if last := impossible_update(seen.view, self._meta):
            for name, image in reveal(seen.view, last.spec.parameters["request"], ReleaseRequest).images.items():
                tried = known.get(name, FollowedImage(name))
                known[name] = replace(tried, seen=tuple(each for each in tried.seen if each not in image))
        checked = [await self._check(known.get(name, FollowedImage(name)), users[name], user) for name in sorted(tags)]
        images = [each for each in checked if each is not None]
        # A project's images may only work together, but a database must not share their fate.
        due = [each for each in images if tags[each.name].pods and self._is_due(each)]
        due = [each for each in due if tags[each.name].major][:1] or (due if seen.project else due[:1])
        images = [with_seen(each, each.waiting) if each in due else each for each in images]
        updater = app.status.updater if user else ""  # a revocation expires, so its effect is stored
        objects = [app.with_status(replace(app.status, images=tuple(images), updater=updater)).obj]
        if due and user:
            request = _update_request(seen, {each.name: f"{each.name}@{each.waiting}" for each in due})
            parameters = ReleaseParameters(conceal(seen.view, request, deps.names.uid()), min(request.images.values()))
            spec = operation_spec(RELEASE, release_target(request), parameters)
            operation = new_operation(deps, deps.store.view(), user, seen.namespace, spec)
            objects.append(operation.with_status(change_cause=request.change_cause).obj)
        if objects == [app.obj]:
            return True
        step = TransactionStep(tuple(map(unchanged, objects)), tuple(map(put, objects)))
        try:
            await deps.store.propose(transaction(deps.names.uid(), [step]))
        except Conflict:
            return False
        return True

    async def _check(self, image: FollowedImage, users: list[_UsedTag], user: Identity | None) -> FollowedImage | None:
        """Return None if the labels of the image that runs exclude it."""
        tag = users[0]
        if user is None:
            return replace(image, error="the user who last deployed or edited it has lost access: deploy it again")
        if not re.search(tag.major, parse(image.name).tag or ""):
            return replace(image, error="the tag of a database server must name its major version")
        pods = {architecture: pod for each in reversed(users) for architecture, pod in each.pods.items()}.values()
        if not pods:
            return image
        expiry, failures, answer = self._answers.get(image.name, (0.0, 0, None))
        if answer is None or trio.current_time() >= expiry or self._is_due(image):  # it may have been withdrawn
            # Each node compares only the image of its own architecture.
            answers = [
                await self._look_up(each.spec.node_name or "", TagLookup(each.metadata.uid, image.name))
                for each in pods
            ]
            used = {digest for each in users for digest in each.digests}
            answer = next((each for each in answers if used.isdisjoint(each.digests)), answers[0])
            self._remember(image.name, answer, failures)
        modes = {update_mode({**answer.labels, **each.labels}) for each in users}
        if "ignore" in modes:
            return None
        if not answer.digests:
            return replace(image, error=answer.error or "the registry has no digest")
        nodes = [self._deps.store.view().get(Node, "", each.spec.node_name or "") for each in pods]
        if outdated := describe_missing_upgrade(Feature.IMAGE_LABELS, node_versions(nodes)):
            return replace(image, error=outdated)
        newest = with_newest(image, answer.digests, tag.digests, to_seconds(self._deps.clock.now()))
        return replace(newest, is_monitored="monitor" in modes)

    def _remember(self, name: str, answer: TagAnswer, earlier_failures: int) -> TagAnswer:
        failures = 0 if answer.digests else earlier_failures + 1
        is_private = parse(name).registry[-1].isdigit()  # it has an IP address or a port
        seconds = max(self._every_seconds, 0 if is_private else _PUBLIC_SECONDS_MIN)
        expiry = trio.current_time() + (_AFTER_ERRORS.after(failures) if failures else seconds)
        self._answers[name] = expiry, failures, answer
        return answer

    async def _look_up_without_pod(self, name: str, template: Pod) -> TagAnswer:
        """The node gets the pull secrets, so it is one that the pod's selector and volumes would choose."""
        view = self._deps.store.view()
        pod = pod_admission.apply_admission(template, view)
        ready = (each for each in view.list(Node) if each.is_ready)
        selected = [each for each in ready if pod.spec.node_selector.items() <= each.metadata.labels.items()]
        nodes = [each for each in selected if is_pinned(view, pod, [each])] or selected
        secrets = (view.get(Secret, pod.metadata.namespace, each.name or "") for each in pod.spec.image_pull_secrets)
        lookup = TagLookup("", name, tuple(codec.encode(each) for each in secrets if each is not None))
        return await self._look_up(next((each.metadata.name for each in nodes), ""), lookup)

    async def _look_up(self, node: str, lookup: TagLookup) -> TagAnswer:
        try:
            with trio.fail_after(_LOOKUP_SECONDS):
                async with IMAGES_RESOLVE.open_on(self._deps.sessions, node, lookup) as stream:
                    return await stream.receive()
        except (Orchestr8Error, trio.TooSlowError, trio.EndOfChannel):
            return TagAnswer(name=lookup.image, error=f"node {node} does not respond")

    def _is_due(self, image: FollowedImage) -> bool:
        view, clock = self._deps.store.view(), self._deps.clock
        app = find_application(view, self._meta.namespace, self._meta.name)
        if app is None or image.since is None or image.is_monitored:
            return False
        return not update_waits(
            view, app, image, clock.now(), (clock.settled_now(image.since) - image.since).total_seconds()
        )

    def _find_user(self, app: Application) -> Identity | None:
        view = self._deps.store.view()
        return owner.active_identity(view, self._deps.trust.revoked) if (owner := find_updater(view, app)) else None


def _update_request(seen: ObservedApplication, images: dict[str, str]) -> ReleaseRequest:
    image = "" if seen.project else images.get(seen.image.partition("@")[0], "")
    return ReleaseRequest(
        application=DeployOptions(name=seen.name, namespace=seen.namespace, image=image),
        project=ProjectRequest(name=seen.project) if seen.project else None,
        images=images,
        change_cause=f"{UPDATE_CAUSE} {', '.join(map(with_short_digest, images.values()))}"[:CHANGE_CAUSE_CHARS],
    )
