"""The cluster with its surroundings, the applications on it, and the client that keeps writing to them."""

from __future__ import annotations

import threading
from collections.abc import Callable, Iterable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from functools import partial

import httpx

from tests.cluster.cluster import ORCHESTR8, Cluster
from tests.cluster.lab import Lab, registry
from tests.cluster.lab.images import push
from tests.cluster.lab.inside import entered
from tests.cluster.lab.lab import CLIENT_ADDRESS, REGISTRY, REGISTRY_HOST
from tests.fleet import images
from tests.fleet.applications import QUICK_APPLICATIONS
from tests.fleet.applications.application import Application
from tests.fleet.shell import Shell
from tests.support.backup.minio_server import MinioServer
from tests.support.notifications.receivers import Webhook

_MASTERS = ("h1", "h2", "h3")  # two of them are also workers, which is the least that survives the loss of a host
SPARE_HOST = "h4"
HOSTS = (*_MASTERS, SPARE_HOST)
_PAUSE_SECONDS, _SHORT_PAUSE_SECONDS = 3, 0.5
_MIRROR = f'{{"spec":{{"registries":[{{"prefix":"docker.io","mirrors":["{REGISTRY}"]}}]}}}}'

Chosen = Sequence[type[Application]]


class NotChosen(LookupError):
    """A step needs an application that this fleet lacks. It must find that out before it changes anything."""


class Fleet:
    def __init__(self, cluster: Cluster, bucket: MinioServer | None, cleanup: ExitStack, chosen: Chosen) -> None:
        self.cluster, self.bucket, self.shell = cluster, bucket, Shell(cluster)
        self.applications = [each(self.shell, cleanup) for each in chosen]
        self.recovery_key = cluster.masters[0].run(["cat", "/var/lib/orchestr8/master/pki/recovery.key"]).stdout
        self.alerts = cleanup.enter_context(Webhook(CLIENT_ADDRESS).serving())
        self.viewer_kubeconfig = cluster.lab.directory / "viewer.kubeconfig"

    def __getitem__(self, name: str) -> Application:
        if name not in self.names:
            raise NotChosen(f"{name} is not among the chosen applications")
        return self.applications[self.names.index(name)]

    @property
    def names(self) -> tuple[str, ...]:
        return tuple(each.name for each in self.applications)

    def for_each(self, action: Callable[[Application], object], among: Iterable[Application] | None = None) -> list:
        """Do the same with every application at once, and return the results."""
        with ThreadPoolExecutor(len(self.applications)) as threads:
            return list(threads.map(action, self.applications if among is None else among))

    def write(self) -> None:
        """Write a row and a file to every application. Each must succeed."""
        self.for_each(Application.write_each_kind)

    @contextmanager
    def writing(
        self, among: Iterable[Application] | None = None, pause_seconds: float = _PAUSE_SECONDS
    ) -> Iterator[None]:
        """Keep writing to every application, or reading one that has no data. A write that succeeds counts."""
        stop = threading.Event()

        def keep_writing(application: Application) -> None:
            requests = [partial(application.write, kind) for kind in application.kinds] or [application.read_release]
            while not stop.wait(pause_seconds):
                for request in requests:
                    try:
                        request()
                    except httpx.HTTPError as error:
                        application.failures.append(repr(error))

        with ThreadPoolExecutor() as thread:
            writers = thread.submit(self.for_each, keep_writing, among)
            try:
                yield
            finally:
                stop.set()
            writers.result()

    @contextmanager
    def sparing_others(self, changed: Application | None) -> Iterator[None]:
        """Require that the other applications answer every request during the block, and keep their containers.

        They get a second, faster client, because a short outage could fall between the requests of the first.
        """
        others = [each for each in self.applications if each is not changed]
        before = {each.name: each.list_containers() for each in others}
        for each in others:
            each.failures.clear()
        with self.writing(others, _SHORT_PAUSE_SECONDS):
            yield
        assert not (failures := {each.name: each.failures for each in others if each.failures}), failures
        assert (after := {each.name: each.list_containers() for each in others}) == before, (before, after)

    def compare(self) -> list[str]:
        """Return how the applications differ from their records."""

        def compare_one(application: Application) -> list[str]:
            try:
                with application.turn:
                    violations = application.compare()
            except httpx.HTTPError as error:
                violations = [f"it does not work: {error}"]
            return [f"{application.name}: {each}" for each in violations]

        return [each for violations in self.for_each(compare_one) for each in violations]


@contextmanager
def open_fleet(lab: Lab, chosen: Chosen, program: Sequence[str] = (ORCHESTR8,)) -> Iterator[Fleet]:
    """Start an empty cluster, a mirror of Docker Hub and a locked bucket. This thread joins their network."""
    with ExitStack() as cleanup:
        cleanup.enter_context(entered(lab.segment))
        cluster = cleanup.enter_context(Cluster(lab, _MASTERS, _MASTERS[:2]))
        cluster.programs |= {name: [*program] for name in _MASTERS}
        bucket = cleanup.enter_context(MinioServer(lab.directory / "minio", lab))
        cluster.start_masters()
        cluster.start_workers()
        yield start_fleet(cluster, bucket, cleanup, chosen)


def start_fleet(
    cluster: Cluster, bucket: MinioServer | None, cleanup: ExitStack, chosen: Chosen = QUICK_APPLICATIONS
) -> Fleet:
    """Give a running cluster its mirror of Docker Hub. This thread must be in the lab's network."""
    lab, fleet = cluster.lab, Fleet(cluster, bucket, cleanup, chosen)
    for host in lab.hosts:
        host.write("/etc/timezone", "Etc/UTC\n")  # Debian 13 has none, but Compose files still mount it
    registry.start(lab)
    for stand_ins in (images.databases, *(each.images for each in fleet.applications)):
        for image in stand_ins():
            push(image, f"{lab[REGISTRY_HOST].ip}:5000")
    fleet.shell(f"orchestr8 patch clustersettings cluster --type merge -p '{_MIRROR}'")
    return fleet
