"""The steps of a rehearsal: the old release, the migration, the new release, and the old one again."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from functools import cached_property

import trio

from orchestr8.api.network.request_holds import HOLD_SECONDS_MAX
from orchestr8.api.operation import NOTE, REHEARSAL_FAILED, REHEARSAL_IMPOSSIBLE, WARNING
from orchestr8.api.pods.pod import Pod
from orchestr8.api.workloads.replicas import Deployment
from orchestr8.applications.clone import SKIP, UnsafeCopy, is_skipped
from orchestr8.applications.databases.objects import DATABASE_LABEL
from orchestr8.applications.followed_images import pin_workloads
from orchestr8.applications.objects import PAGE_PATH, main_container
from orchestr8.applications.plan import WORKLOAD_KINDS, ObjectKey, PlannedWorkload, images_of, object_key
from orchestr8.applications.recorded_options import recorded_rehearsal
from orchestr8.applications.rehearsed_pages import NO_RESPONSE, PageResults, SitePage, compare_pages, is_failure
from orchestr8.applications.rollback import health_path_of
from orchestr8.errors import Orchestr8Error
from orchestr8.master.applications import command
from orchestr8.master.applications.last_served import has_served
from orchestr8.master.applications.pods import find_workload, newest_pods
from orchestr8.master.applications.rehearsal.copy import CopySession
from orchestr8.master.applications.rehearsal.pages import PageClient
from orchestr8.master.applications.rehearsal.part import choose_part
from orchestr8.master.applications.session import ReleaseSession
from orchestr8.master.applications.typed import as_object
from orchestr8.master.applications.updates import is_from_registry
from orchestr8.master.applications.validation import CheckedPlan
from orchestr8.master.applications.waiting import WorkloadWaiter
from orchestr8.master.clones.record import find_copy
from orchestr8.master.operations.requested import OperationFailed, is_transient
from orchestr8.problems import CrashLog

_OLD_SECONDS, _NEW_SECONDS = 5.0, 15.0  # they differ, so that a page that is merely slow gets no verdict
_REQUESTS, _REPORTED_MAX, _LOG_LINES = 100, 5, 20
_CRASH_REPORT_SECONDS, _RESTART_SECONDS = 1.0, 20.0


class _UnsafeOldVersion(OperationFailed):
    """Only the version that runs prevents the copy."""


def _is_update(session: ReleaseSession, checked: CheckedPlan) -> bool:
    """A user's deploy counts if it releases another digest of a followed tag, which may already have failed."""
    old, new = (
        {
            image
            for key, each in objects.items()
            if key[0] in WORKLOAD_KINDS
            for image in images_of(each)
            if "@" in image
        }
        for objects in (checked.plan.live, checked.results)
    )
    has_moved = not {each.partition("@")[0] for each in old}.isdisjoint(each.partition("@")[0] for each in new - old)
    is_declined = session.request.application.rehearse is False
    return bool(session.request.images) or (has_moved and session.follows_images and not is_declined)


def wants_rehearsal(session: ReleaseSession, checked: CheckedPlan, *, is_supported: bool) -> bool:
    """A copy inherits the option with the workloads, but has no users to protect."""
    is_on = _is_update(session, checked) or recorded_rehearsal(checked.results.values())[0]
    if not is_on or find_copy(session.view, session.namespace):
        return False
    if not is_supported:
        session.warn("`compose up` does not rehearse a release: only `deploy` does")
    elif any(
        has_served(session.view, as_object(each)) for key, each in checked.plan.live.items() if key[0] in WORKLOAD_KINDS
    ):
        return True
    else:
        session.run.print(NOTE, "No release has served yet, so rehearsals begin with the next one.")
    return False


async def rehearse(session: ReleaseSession, checked: CheckedPlan, *, runs_command: bool, stops_pods: bool) -> bool:
    """Return whether the migrated data breaks the old release. Raises OperationFailed.

    The error reaches events and alerts, so it names no page.
    """
    rehearsal = _Rehearsal(session, checked)
    reason = REHEARSAL_IMPOSSIBLE
    try:
        await rehearsal.try_old_version()
        reason = REHEARSAL_FAILED
        await rehearsal.try_new_version(runs_command=runs_command, stops_pods=stops_pods)
        session.run.print(NOTE, f"The new release has passed its rehearsal{rehearsal.migration_note}.")
    except Orchestr8Error as error:
        session.run.check_cancelled()
        if is_transient(error):
            raise
        if rehearsal.lacks_room() or not isinstance(error, OperationFailed):
            reason = REHEARSAL_IMPOSSIBLE
        message = f"the rehearsal {'failed' if reason == REHEARSAL_FAILED else 'could not run'}: {error.message}"
        message += rehearsal.migration_note
        if not session.request.ignore_rehearsal:
            repeat = (
                ""
                if _is_update(session, checked) or recorded_rehearsal(checked.plan.live.values())[0]
                else " and deploy with --rehearse again"
            )
            hint = f"fix that{repeat}, or deploy this release anyway with --ignore-rehearsal"
            if isinstance(error, _UnsafeOldVersion):
                hint = "the new version can be copied, so deploy it once with --ignore-rehearsal"
            elif not rehearsal.lacks_room() and (advice := rehearsal.describe_missing_calls()):
                hint += f". Also, {advice}"
            raise OperationFailed(f"{message}. Production is unchanged", hint, reason) from error
        session.warn(f"{message}. The release continues because of --ignore-rehearsal")
    return reason == REHEARSAL_FAILED and await rehearsal.breaks_old_version()


class _Rehearsal:
    def __init__(self, production: ReleaseSession, checked: CheckedPlan) -> None:
        self._production = production
        self._checked = checked
        self._plan = checked.plan
        self._copy = CopySession(
            production, choose_part(production.view, production.namespace, production.name, checked)
        )
        self._changed = [each.key for each in self._plan.workloads if checked.changes_pods(each.key)]
        self._waiter = WorkloadWaiter(self._copy, self._plan.workloads, self._changed)
        self._old = PageResults()
        self._required = list[SitePage]()
        self._ignored = set[ObjectKey]()
        self._outage_seconds, self.migration_note = 0.0, ""
        self._old_images = dict(self._find_running_digests())

    @cached_property
    def _client(self) -> PageClient:
        """It needs the copy's Services."""
        return PageClient(self._production, self._copy, self._plan)

    def describe_missing_calls(self) -> str:
        return self._copy.describe_missing_calls()

    def _check_old_version_is_safe(self) -> None:
        """The usual advice, to remove what is unsafe, is of no use if this release does just that."""
        servers = [each for key, each in self._plan.live.items() if key[0] in WORKLOAD_KINDS and key[0] != "Job"]
        try:
            self._copy.confine(servers)
        except UnsafeCopy as error:
            self._copy.confine([each for key, each in self._checked.results.items() if key[0] in WORKLOAD_KINDS])
            raise _UnsafeOldVersion(f"it begins with the running version, and {error.problem}") from error

    def _find_running_digests(self) -> Iterator[tuple[str, str]]:
        """In the copy, a tag that both versions have could give the new image to the old release."""
        view = self._production.view
        for key in (key for key in self._changed if key[0] != "Job"):
            tags = {each.partition("@")[0] for each in images_of(self._checked.results[key])}
            workload = find_workload(view, self._production.namespace, key)
            for pod in newest_pods(view, workload) if workload is not None else ():
                digests = {each.name: (each.image_id or "").partition("@")[2] for each in pod.status.container_statuses}
                for each in pod.spec.containers:
                    if (tag := each.image or "") in tags and digests.get(each.name) and is_from_registry(view, each):
                        yield tag, f"{tag}@{digests[each.name]}"

    async def try_old_version(self) -> None:
        """Find out what works in a copy. Whatever already fails there may need an outside service."""
        copy = self._copy
        plan = self._plan
        production = self._production
        if plan.main and is_skipped(self._checked.results[plan.main_key]):
            raise OperationFailed(f"{plan.main} has the annotation {SKIP}")
        self._check_old_version_is_safe()
        copy.run.print(NOTE, f"Rehearsing the release in a copy, {copy.namespace}")
        await copy.create(self._old_images)
        if removed := copy.part.removed_host_paths:
            copy.run.print(NOTE, f"The old release runs there without {', '.join(removed)}, which the new one removes.")
        copy.start_timeout()
        for each in copy.view.list(Deployment, production.namespace):
            key = ("Deployment", each.metadata.name)
            is_database = DATABASE_LABEL in each.metadata.labels
            if is_database or key == plan.main_key:
                if each.status.available_replicas and find_workload(copy.view, copy.namespace, key):
                    await WorkloadWaiter(copy).wait(key)
            elif not all(pod.is_ready for pod in self._pods([key])):
                self._ignored.add(key)
                copy.warn(f"{key[1]} does not start in a copy, so the rehearsal ignores it")
        if self.lacks_room():
            raise OperationFailed("no node has capacity for the pods of the copy")
        paths = ["/", *recorded_rehearsal(self._checked.results.values())[1]]
        paths += [health_path_of(main_container(plan.main_deployment()))] if plan.main else []
        self._required = [SitePage(self._client.hosts[0], each) for each in paths if PAGE_PATH.fullmatch(each)]
        sample = await self._client.read_sample()
        self._old = old = await self._client.visit([*self._required, *sample], _OLD_SECONDS)
        # A link may work only once. A page may be slow only once, because the copy's caches are empty.
        slow = [each for each in self._required if old.statuses[each] == NO_RESPONSE]
        old.statuses |= (await self._client.visit([*old.working, *slow], _OLD_SECONDS)).statuses
        if sample and not old.working and NO_RESPONSE in old.statuses.values():  # every new release would pass
            raise OperationFailed("the old release does not respond in the copy, so no page can be compared")
        counts = f"{len(old.working)} of {len(old.statuses)} pages in the copy ({len(sample)} from recent visits)"
        copy.run.print(NOTE if old.working else WARNING, f"The old release serves {counts}.")
        for page in [each for each in old.statuses if each not in old.working][:_REPORTED_MAX]:
            copy.print(NOTE, f"Ignoring {page.path}, which already fails: {old.statuses[page] or 'no response'}")
        if any(map(is_failure, old.statuses.values())) and (advice := copy.describe_missing_calls()):
            copy.warn(f"some pages fail already, and {advice}")

    async def try_new_version(self, *, runs_command: bool, stops_pods: bool) -> None:
        copy = self._copy
        plan = self._plan
        started = trio.current_time()
        copy.start_timeout()
        await copy.remove([*((each.kind, each.name) for each in plan.replaced), *[plan.main_key] * stops_pods])
        await copy.put([self._checked.results[object_key(each)] for each in (*plan.files, *plan.shared)])
        await self._start(first := plan.prerequisites() if runs_command else [])
        if runs_command:
            await self._migrate()
        copy.start_timeout()
        await self._start(each for each in plan.workloads if each not in first)
        await copy.put([self._checked.results[object_key(each)] for each in plan.site])
        await self._wait(each.key for each in plan.workloads)
        self._outage_seconds = trio.current_time() - started
        copy.print(NOTE, f"The new release was ready after {self._outage_seconds:.1f} s, including any migration.")
        await self._check_new_version()

    async def _start(self, workloads: Iterable[PlannedWorkload]) -> None:
        """A clone has no Jobs, and those that have not changed must not run again."""
        for each in (each for each in workloads if each.key[0] != "Job" or each.key in self._changed):
            await self._wait_for_dependencies(each)
            await self._copy.put([self._checked.results[object_key(document)] for document in each.objects])

    async def _wait_for_dependencies(self, workload: PlannedWorkload) -> None:
        for each in workload.depends_on:
            if each.is_required:
                await self._wait([each.workload], each.condition, each.container)

    async def _wait(self, keys: Iterable[ObjectKey], *condition: str) -> None:
        for key in keys:
            if key not in self._ignored and await self._copy.find(*key):
                await self._waiter.wait(key, *condition)
        await self._copy.deps.wait_for_rules(self._copy.namespace)

    async def _migrate(self) -> None:
        copy, main = self._copy, self._plan.main_key
        await self._wait_for_dependencies(self._plan.workload(main))
        started = trio.current_time()
        await command.start_command(copy, copy.confine([self._checked.results[main]])[0])
        try:
            await command.wait_for_command(copy)
        finally:
            self.migration_note = f". The migration took {trio.current_time() - started:.1f} s"
        await command.stop_command(copy)

    async def _check_new_version(self) -> None:
        copy, exits = self._copy, self._count_exits()
        new = await self._client.visit(self._old.working, _NEW_SECONDS, _REQUESTS)
        await copy.pause("checking for crashes", _CRASH_REPORT_SECONDS)
        crashed = [key for key, count in self._count_exits().items() if count > exits.get(key, 0)]
        broken, removed = compare_pages(self._old, new, self._required)
        copy.print(WARNING, *(f"the new release removes {each}" for each in removed[:_REPORTED_MAX]))
        if not broken and not crashed:
            return
        # The repeated requests have pushed the errors out of the end of the log.
        await self._client.visit([each for each in new.statuses if each not in new.working][:1], _OLD_SECONDS)
        for pod in self._pods(self._changed):
            for each in pod.status.container_statuses:
                if (pod.metadata.name, each.name) in crashed or not crashed:
                    is_restarted = bool(crashed and each.restart_count and each.state and each.state.running)
                    log = CrashLog(pod.metadata.name, each.name, previous=is_restarted)
                    await copy.print_log(log, f"Last log lines of {log.pod}:", _LOG_LINES)
        copy.print(WARNING, *(f"the new release breaks {each}" for each in broken[:_REPORTED_MAX]))
        cause = "crashed after some requests" if crashed else f"breaks {len(broken)} of {len(new.statuses)} pages"
        raise OperationFailed(f"the new release {cause}")

    async def breaks_old_version(self) -> bool:
        """Start the old release last, as an undo would, because the new one may have migrated when it started."""
        copy, live = self._copy, self._plan.live
        keys = [key for key in self._changed if key[0] != "Job" and key in live]
        if not self._old.working or not self._plan.main:
            return False
        try:
            copy.deadline = trio.current_time() + _RESTART_SECONDS + 2 * self._outage_seconds
            await copy.remove(key for key in keys if self._checked.action(key) == "recreate")
            old = (each for key, each in live.items() if key in (*keys, self._plan.main_key) or key[0] == "Service")
            await copy.put(pin_workloads(old, self._old_images))
            await self._wait([*keys, self._plan.main_key])
            again = await self._client.visit(self._old.working, _NEW_SECONDS, 1)
            broken, _ = compare_pages(self._old, again, self._old.working)
        except OperationFailed as error:
            broken = [error.message]
        if broken:
            copy.print(NOTE, *(f"The old release on the migrated data: {each}" for each in broken[:_REPORTED_MAX]))
            copy.warn("the migration breaks the old release, so it stops first, and a rollback needs --with-data")
            if self._outage_seconds > HOLD_SECONDS_MAX:
                copy.warn(f"expect an outage, because requests are held for at most {HOLD_SECONDS_MAX} s")
        return bool(broken)

    def lacks_room(self) -> bool:
        pods = self._copy.view.list(Pod, self._copy.namespace)
        return any(each.reason == "Unschedulable" for pod in pods for each in pod.status.conditions)

    def _pods(self, keys: Iterable[ObjectKey]) -> list[Pod]:
        view = self._copy.view
        workloads = (find_workload(view, self._copy.namespace, key) for key in keys if key not in self._ignored)
        return [pod for each in workloads if each is not None for pod in newest_pods(view, each)]

    def _count_exits(self) -> dict[tuple[str, str], int]:
        """Count by pod and container. A service that has finished successfully has not crashed."""
        return {
            (pod.metadata.name, each.name): each.restart_count
            + bool(each.state.waiting or (each.state.terminated and each.state.terminated.exit_code))
            for pod in self._pods(self._changed)
            for each in pod.status.container_statuses
            if each.state is not None
        }
