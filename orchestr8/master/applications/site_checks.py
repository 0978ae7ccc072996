"""Request every application's sites through the proxies, read their error counts, and store when they fail.

One task wakes every few seconds and starts the checks that are due, because waking costs more than a check.
"""

from __future__ import annotations

import datetime as dt
import zlib
from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from functools import partial
from typing import NamedTuple

import trio
from msgspec.structs import replace

from orchestr8.api.application import (
    CANNOT_WAKE,
    DEGRADED,
    DOWN,
    FALLING_ASLEEP,
    HEALTHY,
    HIGH_ERROR_RATE,
    RELEASING,
    SLEEPING,
    STOPPED,
    STORED_KIND,
    SiteFailure,
)
from orchestr8.api.cluster.drain import DRAIN
from orchestr8.api.network.ingress import Ingress
from orchestr8.api.network.request_holds import HOLD_SECONDS_MAX, dependent_holds, held_services
from orchestr8.api.network.service import EndpointSlice
from orchestr8.api.operation import DATABASE_UPGRADE, REWIND
from orchestr8.api.operation import STORED_KIND as OPERATION_KIND
from orchestr8.api.pods.pod import Pod
from orchestr8.applications import site_check, site_health
from orchestr8.applications.boundary import application_of
from orchestr8.applications.site_check import ProxyResult
from orchestr8.applications.site_health import CheckRecord, RequestRecord, RequestSample
from orchestr8.error_boundary import ErrorBoundary
from orchestr8.errors import Orchestr8Error
from orchestr8.master.access.operation_requests import operations_in, unfinished_requests
from orchestr8.master.apiserver.deps import FeatureDeps
from orchestr8.master.applications.health import AWAITING_CHECK, RECOVERING, served_hosts
from orchestr8.master.ingress.classic import summaries
from orchestr8.master.ingress.outages import end_outage
from orchestr8.master.ingress.site_probe import check_site, serving_proxies
from orchestr8.master.ingress.traffic.recent import RecentRequests
from orchestr8.master.operations.runner import LeaderJob, StartedJob
from orchestr8.master.operations.writes import propose_steps
from orchestr8.master.state.application_members import all_applications, find_application
from orchestr8.master.state.batches import TransactionStep, put, unchanged
from orchestr8.store.view import View
from orchestr8.util.wakeup import next_tick

_TICK_SECONDS = site_health.RECHECK_SECONDS
_TRAFFIC_TICKS = 3  # unless a site's requests are failing
_CHECKS_MAX, _CHECKS_PER_NAMESPACE = 64, 40  # at a time, so that sites which hang leave streams for everything else
_HOSTS_PER_APPLICATION, _PROXIES_TRIED = 20, 3
_NO_POD = 503  # from the proxy, which a release that stops the application causes on purpose
_SITE_KINDS = frozenset({STORED_KIND, OPERATION_KIND, *summaries.KINDS})
_SiteKey = tuple[str, str]  # the namespace and the host


class _Site(NamedTuple):
    """``application`` is "" for the site of a plain Ingress, which is checked only while it has a recorded outage."""

    application: str
    uid: str
    health: str
    reason: str
    failures: tuple[SiteFailure, ...]
    has_outage: bool
    has_tls: bool
    has_run: bool = False
    awaited_since: dt.datetime | None = None  # while its check decides whether the application has recovered

    @property
    def is_judged(self) -> bool:
        """Return False during releases and other planned work."""
        return self.health in (HEALTHY, DEGRADED, DOWN) or self.reason == AWAITING_CHECK

    @property
    def should_answer(self) -> bool:
        """A release may build or wait for a long time, during which the previous one must still serve."""
        return self.is_judged or self.reason == RECOVERING or (self.health == RELEASING and self.has_run)

    def failure(self, *, of_requests: bool) -> SiteFailure | None:
        return next((each for each in self.failures if (each.reason == HIGH_ERROR_RATE) == of_requests), None)


def site_check_jobs(deps: FeatureDeps) -> Iterator[LeaderJob]:
    view = deps.store.view()
    sites, outages = view.derived(_SITE_KINDS, _find_sites), view.derived(_SITE_KINDS, _unserved_outages)
    if sites or outages:
        yield LeaderJob("sites", _SiteChecker(deps).run)


def _outages(view: View) -> set[_SiteKey]:
    return {(each.namespace, down.host) for each in operations_in(view) for down in each.status.outages}


def _unserved_outages(view: View) -> set[_SiteKey]:
    return _outages(view) - view.derived(_SITE_KINDS, _find_sites).keys()


def _find_sites(view: View) -> dict[_SiteKey, _Site]:
    apps = {(each.obj.metadata.namespace, each.obj.metadata.name): each for each in all_applications(view)}
    outages, sites = _outages(view), dict[_SiteKey, _Site]()
    for ingress, hosts in view.derived(summaries.KINDS, _hosts_by_ingress):
        namespace = ingress.metadata.namespace
        app = apps.get((namespace, application_of(ingress.metadata.labels)))
        is_asleep = app is not None and app.status.reason in (FALLING_ASLEEP, SLEEPING, CANNOT_WAKE)
        for number, host in enumerate(() if is_asleep else hosts):
            has_outage, has_tls = (namespace, host) in outages, _has_tls(ingress, host)
            if app is not None and number < _HOSTS_PER_APPLICATION:
                meta, status = app.obj.metadata, app.status
                failures = tuple(each for each in status.site_failures if each.host == host)
                site = _Site(meta.name, meta.uid, status.health, status.reason, failures, has_outage, has_tls)
                awaited_since = status.since if status.reason == AWAITING_CHECK and not number else None
                sites[namespace, host] = site._replace(has_run=bool(status.version), awaited_since=awaited_since)
            elif has_outage:
                sites.setdefault((namespace, host), _Site("", "", "", "", (), has_outage, has_tls))
    return sites


def _hosts_by_ingress(view: View) -> list[tuple[Ingress, tuple[str, ...]]]:
    """Our proxies know nothing about the sites of another ingress controller."""
    return [(each.ingress, served_hosts(each.ingress)) for each in summaries.served(view)]


def _has_tls(ingress: Ingress, host: str) -> bool:
    names = {host, f"*.{host.partition('.')[2]}"}
    return any(not each.hosts or not names.isdisjoint(each.hosts) for each in ingress.spec.tls)


class _Watch:
    """What the leader remembers about one site."""

    def __init__(self, key: _SiteKey, site: _Site, now: float) -> None:
        self.site, self.is_checking = site, False
        self._own_turn = zlib.crc32(repr(key).encode())
        self.doubted_turn: int | None = None  # replaces its own turn until that proxy has answered
        first_at = now + self._own_turn % (site_health.CHECK_SECONDS - _TICK_SECONDS)  # spreads the checks
        is_urgent = site.failures or site.has_outage or site.awaited_since
        self.checks = CheckRecord(site.failure(of_requests=False), now if is_urgent else first_at)
        self.requests = RequestRecord(key[1], site.failure(of_requests=True), now)
        self.suspected: tuple[int, float] | None = None  # the turn of a proxy that has failed for the site, and when

    def follow(self, site: _Site, now: float) -> None:
        before, self.site = self.site, site
        if (site.health, site.reason) != (before.health, before.reason) or site.has_outage > before.has_outage:
            self.checks.due_at = min(self.checks.due_at, now)
        if site.failure(of_requests=False) is None and before.failure(of_requests=False):
            self.checks.failure = None  # an operation has seen the site answer, or the application was stopped
        if site.failure(of_requests=True) is None and before.failure(of_requests=True):
            self.requests.reset()
        # The errors of these periods have a known cause, and must not outlast it.
        if not site.is_judged or site.has_outage or (self.checks.failure and not self.checks.failure.is_partial):
            self.requests.reset()
        if self.suspected and not self.is_checking:  # a check through another proxy would clear the suspicion
            if not self.checks.is_suspect:
                self.doubted_turn = self.suspected[0]
                self.checks.suspect(self.suspected[1])
            self.suspected = None

    @property
    def proxy_turn(self) -> int:
        return self._own_turn if self.doubted_turn is None else self.doubted_turn

    def end_turn(self) -> None:
        if not self.checks.is_suspect:
            self._own_turn, self.doubted_turn = self._own_turn + (self.doubted_turn is None), None

    @property
    def can_test_proxies(self) -> bool:
        return self.site.is_judged and not (self.checks.is_suspect or self.site.has_outage or self.site.health == DOWN)

    @property
    def failures(self) -> tuple[SiteFailure, ...]:
        return tuple(filter(None, (self.checks.failure, self.requests.failure)))


class _SiteChecker:
    def __init__(self, deps: FeatureDeps) -> None:
        self._deps = deps
        self._watches: dict[_SiteKey, _Watch] = {}
        self._proxies_checked_at: dict[str, float] = {}  # by the pod's UID
        self._site_turn = 0

    async def run(self, _: StartedJob) -> None:
        self._watches, self._proxies_checked_at = {}, {}
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._read_requests)
            while True:
                view, now = self._deps.store.view(), trio.current_time()
                self._follow(view.derived(_SITE_KINDS, _find_sites), now)
                due = list(self._due(now))
                for key, watch in due:
                    watch.is_checking = True
                    nursery.start_soon(self._check, key, watch)
                for turn, proxy, key in self._unchecked_proxies(serving_proxies(view), due, now):
                    nursery.start_soon(self._check_proxy, turn, proxy, key, self._watches[key])
                for namespace, host in view.derived(_SITE_KINDS, _unserved_outages):
                    await end_outage(self._deps, namespace, host)
                await trio.sleep_until(next_tick(_TICK_SECONDS))

    def _follow(self, sites: Mapping[_SiteKey, _Site], now: float) -> None:
        known, self._watches = self._watches, {}
        for key, site in sites.items():
            watch = known.get(key)
            self._watches[key] = watch = watch if watch and watch.site.uid == site.uid else _Watch(key, site, now)
            watch.follow(site, now)

    def _due(self, now: float) -> Iterator[tuple[_SiteKey, _Watch]]:
        running: dict[str, int] = defaultdict(int)
        for (namespace, _), watch in self._watches.items():
            running[namespace] += watch.is_checking
        free = _CHECKS_MAX - sum(running.values())
        due = [each for each in self._watches.items() if each[1].checks.due_at <= now + _TICK_SECONDS / 2]
        for key, watch in sorted(due, key=lambda each: each[1].checks.due_at):
            site = watch.site
            is_wanted = site.should_answer or site.has_outage or (site.failures and site.health != STOPPED)
            if is_wanted and not watch.is_checking and free and running[key[0]] < _CHECKS_PER_NAMESPACE:
                free, running[key[0]] = free - 1, running[key[0]] + 1
                yield key, watch

    def _unchecked_proxies(
        self, proxies: Sequence[Pod], started: Iterable[tuple[_SiteKey, _Watch]], now: float
    ) -> Iterator[tuple[int, Pod, _SiteKey]]:
        """Yield each proxy that the sites' own checks have left out for too long, with its turn and a working site."""
        turns = {each.metadata.uid: turn for turn, each in enumerate(proxies)}
        self._proxies_checked_at = checked_at = {uid: self._proxies_checked_at.get(uid, now) for uid in turns}
        for watch in (watch for _, watch in started if proxies and watch.can_test_proxies):
            checked_at[proxies[watch.proxy_turn % len(proxies)].metadata.uid] = now
        due = site_health.due_proxies(checked_at, now) if len(proxies) > 1 else ()
        working = [key for key, watch in self._watches.items() if watch.can_test_proxies] if due else ()
        for uid in due if working else ():
            checked_at[uid], self._site_turn = now, self._site_turn + 1
            yield turns[uid], proxies[turns[uid]], working[self._site_turn % len(working)]

    async def _check_proxy(self, turn: int, proxy: Pod, key: _SiteKey, watch: _Watch) -> None:
        with ErrorBoundary("the check of a proxy", site="/".join(key)):
            started = trio.current_time()
            result = await check_site(self._deps, proxy, key[1], has_tls=watch.site.has_tls, is_routine=True)
            if result != site_check.UNREACHABLE and not site_health.has_answered(result) and watch.can_test_proxies:
                watch.suspected = turn, started

    def _share_failure(self, turn: int) -> None:
        """Have the next check of each working site ask the proxy that has failed for another site."""
        for watch in self._watches.values():
            if watch.can_test_proxies and not watch.is_checking:
                watch.doubted_turn = turn

    async def _check(self, key: _SiteKey, watch: _Watch) -> None:
        with ErrorBoundary("the check of a site", site="/".join(key)):
            site, started = watch.site, trio.current_time()
            watch.checks.due_at = started + site_health.CHECK_SECONDS  # in case of an unexpected error
            was_held = watch.checks.is_suspect and _may_be_held(self._deps.store.view(), key[0])
            results = await self._request(key, watch)
            found, is_judged = site_health.failure_of(key[1], results), site.is_judged and watch.site.is_judged
            is_planned = not is_judged and (_NO_POD in results.values() or not watch.site.should_answer)
            if not results or (found and is_planned and not watch.checks.failure):
                watch.checks.excuse(started)
            else:
                hangs = site_check.NO_RESPONSE in results.values()
                is_held = hangs and (was_held or _may_be_held(self._deps.store.view(), key[0]))
                patience = site_health.CONFIRM_SECONDS + HOLD_SECONDS_MAX * (is_held or not is_judged)
                before = watch.checks.failure
                watch.checks.add(found, started, trio.current_time(), patience)
                if before is None and watch.checks.failure and watch.checks.failure.is_partial:
                    self._share_failure(watch.proxy_turn)
            watch.end_turn()
            if site.has_outage and results and found is None:
                with suppress(Orchestr8Error):  # the next check tries again
                    await end_outage(self._deps, *key)
            await self._store(key, watch)
            if watch.site.awaited_since:  # also if the wait began during this check
                watch.checks.due_at = min(watch.checks.due_at, started + _TICK_SECONDS)
            if site.awaited_since and results and found is None:
                with suppress(Orchestr8Error):  # the next check tries again
                    await propose_steps(self._deps, partial(_recovery_step, key[0], site, self._deps.clock.now()))
        watch.is_checking = False

    async def _request(self, key: _SiteKey, watch: _Watch) -> dict[str, ProxyResult]:
        """The proxies take turns. After a failure several are asked, to tell a broken proxy from a broken site."""
        proxies, results = serving_proxies(self._deps.store.view()), dict[str, ProxyResult]()

        async def request(number: int) -> None:
            proxy = proxies[(watch.proxy_turn + number) % len(proxies)]
            result = await check_site(self._deps, proxy, key[1], has_tls=watch.site.has_tls, is_routine=True)
            if result != site_check.UNREACHABLE:
                results[proxy.spec.node_name or ""] = result

        async with trio.open_nursery() as nursery:
            for number in range(min(len(proxies), _PROXIES_TRIED if watch.checks.is_suspect else 1)):
                nursery.start_soon(request, number)
        return results

    async def _read_requests(self) -> None:
        recent = RecentRequests(self._deps)
        while True:
            counts, now = await recent.read(), trio.current_time()
            for key, watch in list(self._watches.items()) if counts is not None else ():
                requests, failed = (counts or {}).get(key, (0, 0))
                watch.requests.add(RequestSample(now, requests, failed))
                watch.follow(watch.site, now)
                with ErrorBoundary("the error rate of a site", site="/".join(key)):
                    await self._store(key, watch)
            is_failing = any(each.requests.failure for each in self._watches.values())
            await trio.sleep_until(next_tick(_TICK_SECONDS * (1 if is_failing else _TRAFFIC_TICKS)))

    async def _store(self, key: _SiteKey, watch: _Watch) -> None:
        if watch.site.application and watch.failures != watch.site.failures:
            with suppress(Orchestr8Error):  # the difference remains, so the next reading tries again
                await propose_steps(self._deps, partial(_failure_step, key, watch))


def _failure_step(key: _SiteKey, watch: _Watch, view: View) -> TransactionStep | None:
    app = find_application(view, key[0], watch.site.application)
    if app is None or app.obj.metadata.uid != watch.site.uid or app.status.health == STOPPED:
        return None
    others = (each for each in app.status.site_failures if each.host != key[1])
    failures = tuple(sorted((*others, *watch.failures), key=lambda each: each.host))
    if failures == app.status.site_failures:
        return None
    changed = app.with_status(replace(app.status, site_failures=failures))
    return TransactionStep((unchanged(app.obj),), (put(changed.obj),))


def _recovery_step(namespace: str, site: _Site, now: dt.datetime, view: View) -> TransactionStep | None:
    """A check counts only for the wait during which it began."""
    app = find_application(view, namespace, site.application)
    if app is None or (app.status.reason, app.status.since) != (AWAITING_CHECK, site.awaited_since):
        return None
    status = replace(app.status, health=HEALTHY, reason=HEALTHY, message="", since=now.replace(microsecond=0))
    return TransactionStep((unchanged(app.obj),), (put(app.with_status(status).with_readiness(now).obj),))


def _may_be_held(view: View, namespace: str) -> bool:
    """The leases with which these operations hold requests are not stored."""
    slices, working = view.list(EndpointSlice, namespace), unfinished_requests(view)
    is_leased = any(
        each.spec.type == DRAIN or (each.namespace == namespace and each.spec.type in (DATABASE_UPGRADE, REWIND))
        for each in working
    )
    return is_leased or bool(held_services(slices) or dependent_holds(slices))
