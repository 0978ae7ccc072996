"""Fail the deployment of a Compose project if a service is unhealthy, or crashes after `compose up` saw it start."""

from __future__ import annotations

import contextlib
from collections.abc import Iterator, Mapping, Sequence

from orchestr8.api.images.builds import ImageHealthCheck
from orchestr8.api.machinery.conditions import document_has_finished
from orchestr8.applications.health import HEALTH_CHECK, unhealthy_after_seconds
from orchestr8.cli.builds.request import BuiltImage
from orchestr8.cli.display import output
from orchestr8.cli.failures import TIMED_OUT, Failure
from orchestr8.cli.objects.compose_project import ProjectObjects
from orchestr8.compose.container import probes
from orchestr8.compose.frontend import Frontend, serving_ports
from orchestr8.compose.live import LiveContainer, annotation, containers_of, service_of
from orchestr8.compose.objects import label_value
from orchestr8.compose.project import Project

_POLL_SECONDS = 0.3
_STABLE_SECONDS = 3.0  # without a probe, a container that crashes at its start is ready for a moment
_CRASHING_SECONDS = 15.0  # long enough for a restart, because a dependency may have been late


def image_checks(
    objects: ProjectObjects, project: Project, frontend: Frontend | None, images: Mapping[str, BuiltImage]
) -> dict[str, ImageHealthCheck]:
    """Return the HEALTHCHECK of each built service that serves requests and has no `healthcheck` in the file.

    A worker often shares the image of a server, whose check it would fail. Pods that run without the check get it with
    their next image, because adding it would restart them.
    """
    templates = {service_of(each): each["spec"]["template"] for each in objects.of_kinds("Deployment")}
    checks = {}
    for name in serving_ports(project, frontend).keys() & images.keys():
        live, image = templates.get(label_value(name)), images[name]
        is_unchecked = (
            live and not annotation(live, HEALTH_CHECK) and live["spec"]["containers"][0]["image"] == image.name
        )
        if image.health_check and "healthcheck" not in project.services[name] and not is_unchecked:
            checks[name] = image.health_check
    return checks


class ServiceMonitor:
    """Watches the pods of a project. Create it before they change. ``checks`` is the result of ``image_checks``."""

    def __init__(self, objects: ProjectObjects, project: Project, checks: Mapping[str, ImageHealthCheck]) -> None:
        self._objects, self._names = objects, {label_value(name): name for name in project.services}
        self._checks = {**checks, **_declared_checks(project)}
        self._earlier = {each["metadata"]["uid"] for each in objects.of_kinds("Pod")}
        self._unready_since: dict[tuple[str, str], float] = {}
        self._crashing_since: dict[tuple[str, str], float] = {}

    def check_health(self, services: Sequence[str]) -> None:
        """Raise Failure if a new container keeps crashing, or has failed its check for as long as Docker allows."""
        now, containers = self._objects.cluster.clock.monotonic_seconds(), self._containers()
        self._check_crashes(containers, services, now)
        for each in containers:
            name, key = self._names[each.service], (each.pod["metadata"]["uid"], each.service)
            if name not in services or name not in self._checks or not self._is_new(each):
                continue
            if "running" not in each.state or each.status.get("ready"):
                self._unready_since.pop(key, None)
            elif now - self._unready_since.setdefault(key, now) >= unhealthy_after_seconds(self._checks[name]):
                raise Failure(f"{name} is unhealthy: it keeps failing its health check", self._hint(each))

    def _check_crashes(self, containers: Sequence[LiveContainer], services: Sequence[str], now: float) -> None:
        # A service may crash only because another one is still starting.
        if any(map(_is_starting, filter(self._is_new, containers))):
            self._crashing_since.clear()
        for each, text in self._crashes(containers):
            since = self._crashing_since.setdefault((each.pod["metadata"]["uid"], each.service), now)
            if self._names[each.service] in services and now - since >= _CRASHING_SECONDS:
                raise Failure(text, self._hint(each))

    @contextlib.contextmanager
    def blaming_crashes(self) -> Iterator[None]:
        """If the block times out while a new container crashes, report the crash first."""
        try:
            yield
        except Failure as failure:
            for each, text in self._crashes(self._containers()) if failure.exit_code == TIMED_OUT else ():
                raise Failure(f"{text}\n  {failure.message}", self._hint(each), TIMED_OUT) from failure
            raise

    def _crashes(self, containers: Sequence[LiveContainer]) -> Iterator[tuple[LiveContainer, str]]:
        """Yield the new containers that are down after a crash. A Job has its own limit on retries."""
        for each in containers:
            is_job = any(owner["kind"] == "Job" for owner in each.pod["metadata"].get("ownerReferences", ()))
            is_restarted = self._is_new(each) and not is_job and not document_has_finished(each.pod)
            if is_restarted and (problem := _crash_of(each, has_restarted=False)):
                yield each, f"{self._names[each.service]} has failed: {problem}"

    def wait_until_stable(self, deadline: float) -> None:
        """Wait until the containers have kept running for a moment, or have succeeded. Raises Failure."""
        restarts: dict[tuple[str, str], int] = {}
        stable_since, failing_since = self._objects.cluster.clock.monotonic_seconds(), None
        with output.ProgressLine() as progress:
            while True:
                containers, now = self._containers(), self._objects.cluster.clock.monotonic_seconds()
                for each in containers:
                    key, count = (each.pod["metadata"]["uid"], each.service), each.status.get("restartCount", 0)
                    if (problem := _crash_of(each, has_restarted=count > restarts.get(key, count))) is not None:
                        stable_since, failing_since = now, failing_since or now
                        text, is_final = (
                            f"{self._names[each.service]} has failed: {problem}",
                            document_has_finished(each.pod),
                        )
                        if is_final or now >= min(deadline, failing_since + _CRASHING_SECONDS):
                            raise Failure(text, self._hint(each))
                        progress.update(text)
                    restarts[key] = count
                unproven = (each for each in containers if self._is_new(each) and "readinessProbe" not in each.spec)
                needs_time = failing_since or not all(each.has_succeeded for each in unproven)
                if not needs_time or now - stable_since >= _STABLE_SECONDS:
                    return
                self._objects.cluster.clock.sleep(_POLL_SECONDS)

    def _containers(self) -> list[LiveContainer]:
        found = (each for each in containers_of(self._objects.of_kinds("Pod")) if each.service in self._names)
        return [
            each
            for each in found
            if not each.is_terminating and (self._is_new(each) or not document_has_finished(each.pod))
        ]

    def _is_new(self, container: LiveContainer) -> bool:
        return container.pod["metadata"]["uid"] not in self._earlier

    def _hint(self, container: LiveContainer) -> str:
        return f"orchestr8 why {container.pod['metadata']['name']} -n {self._objects.cluster.namespace}"


def _is_starting(container: LiveContainer) -> bool:
    """Return whether the container is in its first run, and not ready yet."""
    status = container.status
    return not (status.get("ready") or status.get("lastState") or "terminated" in container.state)


def _crash_of(container: LiveContainer, *, has_restarted: bool) -> str | None:
    last = (
        container.status.get("lastState", {}).get("terminated")
        if has_restarted or "waiting" in container.state
        else None
    )
    if (ended := container.state.get("terminated") or last) is None or container.has_succeeded:
        return None
    return f"it exited with code {ended.get('exitCode', 0)}"


def _declared_checks(project: Project) -> dict[str, ImageHealthCheck]:
    checks = {}
    for name, service in project.services.items():
        if probe := probes(service).get("readinessProbe"):
            checks[name] = ImageHealthCheck(
                command=tuple(probe["exec"]["command"]),
                interval_seconds=probe["periodSeconds"],
                retries=probe["failureThreshold"],
                start_period_seconds=service["healthcheck"].get("start_period") or 0,
            )
    return checks
