"""The application that every system runs, and the observer that judges its containers without asking the system.

A container starts an HTTP server, connects to the observer and reports its address. The observer then requests a page
from that address, in the network namespace of the container's host. The connection stays open until the container
exits. Nothing is polled, so observing costs each system the same.
"""

from __future__ import annotations

import http.client
import socket
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager, suppress
from dataclasses import dataclass

from tests.bench.client import TooLate
from tests.cluster.lab import Host, Lab, images, programs
from tests.cluster.lab.inside import entered
from tests.cluster.lab.segment import PREFIX

PORT = 8080
NAME_VARIABLE = "BENCH_APP"  # the container reports its value as the name of its application
_OBSERVER_IP, _OBSERVER_PORT = f"{PREFIX}.1", 7000
_WAIT_SECONDS = 90.0
_RETRY_SECONDS = 0.01
# Without the trap, process 1 would ignore SIGTERM, and an update would measure each system's grace period.
_START = f"""\
#!/bin/sh
trap 'exit 0' TERM
httpd -p {PORT} -h /www
set -- $(ip route get {_OBSERVER_IP})
while [ "$1" != src ]; do shift; done
{{ echo "${NAME_VARIABLE} $2"; exec sleep 86400; }} | nc {_OBSERVER_IP} {_OBSERVER_PORT} &
wait
"""


@dataclass(frozen=True)
class Version:
    """One version of the application. ``page`` is the body of its response."""

    image: str
    digest: str
    page: str


@dataclass(frozen=True, eq=False)
class Container:
    """A container that has answered an HTTP request and has not exited."""

    app: str
    host: str
    page: str


def push_versions(lab: Lab) -> list[Version]:
    """Push two versions of the application to the lab's registry."""
    versions = []
    for base in (images.web(), images.web2()):
        image = images.stack("app", base.tag, base, [{"start": (_START.encode(), 0o755)}], cmd=["/start"])
        versions.append(Version(programs.push(lab, image), image.digest, f"web:{base.tag}"))
    return versions


class Observer:
    """The set of containers that answer, on all hosts of a lab."""

    def __init__(self, lab: Lab) -> None:
        self._hosts = {host.ip: host for host in lab.hosts}
        self._containers: set[Container] = set()
        self._changed = threading.Condition()

    def containers(self, app: str) -> list[Container]:
        with self._changed:
            return [each for each in self._containers if each.app == app]

    def wait(self, app: str, what: str, holds: Callable[[list[Container]], bool]) -> float:
        """Wait until the application's containers satisfy ``holds``, and return the monotonic time."""
        with self._changed:
            if not self._changed.wait_for(lambda: holds(self.containers(app)), _WAIT_SECONDS):
                raise TooLate(f"not within {_WAIT_SECONDS:g} s: {what} ({len(self.containers(app))} answer)")
        return time.monotonic()

    def forget(self, host: Host) -> None:
        """Drop the containers of a host that lost power, because their connections never close."""
        with self._changed:
            self._containers = {each for each in self._containers if each.host != host.name}

    def accept(self, listener: socket.socket) -> None:
        """Follow each container that connects, until the listener is shut down."""
        with suppress(OSError):
            while True:
                connection, (source, _) = listener.accept()
                threading.Thread(target=self._follow, args=(connection, self._hosts[source]), daemon=True).start()

    def _follow(self, connection: socket.socket, host: Host) -> None:
        with connection, connection.makefile() as reports:
            app, address = reports.readline().split()
            container = Container(app, host.name, _fetch_page(host, address))
            with self._changed:
                self._containers.add(container)
                self._changed.notify_all()
            with suppress(OSError):
                reports.read()
        with self._changed:
            self._containers.discard(container)
            self._changed.notify_all()


@contextmanager
def observing(lab: Lab) -> Iterator[Observer]:
    observer = Observer(lab)
    with entered(lab.segment):
        listener = socket.create_server((_OBSERVER_IP, _OBSERVER_PORT))
    with listener:
        threading.Thread(target=observer.accept, args=(listener,), daemon=True).start()
        try:
            yield observer
        finally:
            listener.shutdown(socket.SHUT_RDWR)


def _fetch_page(host: Host, address: str) -> str:
    deadline = time.monotonic() + _WAIT_SECONDS
    with entered(host.netns):
        while True:
            try:
                with closing(http.client.HTTPConnection(address, PORT, timeout=5)) as connection:
                    connection.request("GET", "/")
                    return connection.getresponse().read().decode().strip()
            except (OSError, http.client.HTTPException):
                if time.monotonic() > deadline:
                    raise
                time.sleep(_RETRY_SECONDS)
