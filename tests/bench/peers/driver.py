"""The operations that the measurements need from a system. A driver never decides whether a container runs."""

from __future__ import annotations

import http.client
import json
import ssl
from abc import ABC, abstractmethod
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from typing import Any, ClassVar

from tests.bench.peers.app import Version
from tests.cluster.api import QUICK_CURVE, Refused, Unreachable
from tests.cluster.lab import Host, Lab
from tests.cluster.lab.inside import entered

MASTERS, WORKERS = ("m1", "m2", "m3"), ("w1", "w2")
# Each container reserves this much, so that 50 fit on one worker.
CPU_MILLICORES, MEMORY_MIB = 10, 32


class Driver(ABC):
    """One system on the three masters and two workers of a lab. Its processes end with the lab."""

    api_port: ClassVar[int]
    tls: ssl.SSLContext  # the administrator's credentials, which are set by the end of ``install``

    def __init__(self, lab: Lab) -> None:
        self.lab = lab
        self.masters = [lab[name] for name in MASTERS]
        self.workers = [lab[name] for name in WORKERS]

    @abstractmethod
    def describe(self) -> str:
        """Return the versions of the system's programs. Running them also loads them into the page cache."""

    @abstractmethod
    def install(self) -> None:
        """Create the credentials, start the daemons and join all hosts."""

    @abstractmethod
    def restart(self, host: Host) -> None:
        """Start the daemons of a host that has booted again."""

    @abstractmethod
    def is_healthy(self) -> bool:
        """Return whether all masters vote and agree on a leader, and both workers can run containers."""

    @abstractmethod
    def pull(self, worker: Host, version: Version) -> None: ...

    @abstractmethod
    def deploy(self, app: str, version: Version, replicas: int) -> None:
        """Request containers that are spread over the workers and reachable from other hosts. Do not wait."""

    @abstractmethod
    def update(self, app: str, version: Version, replicas: int) -> None:
        """Request a rolling update with the system's default policy. Do not wait."""

    @abstractmethod
    def remove(self, app: str) -> None: ...

    @abstractmethod
    def write(self, master: Host, name: str, timeout_seconds: float) -> None:
        """Store a small new object through this master."""

    @abstractmethod
    def find_leader(self) -> Host: ...

    @abstractmethod
    def read_term(self) -> int:
        """Return the current Raft term, which grows with each election."""

    @abstractmethod
    def record_down_reports(self) -> Callable[[], int]:
        """Return a function that counts how often the system has reported a worker as down since this call.

        The count comes from the system's history, so it includes outages that polling would miss.
        """

    def send(self, master: Host, method: str, path: str, body: object = None, timeout_seconds: float = 30) -> bytes:
        """Send a request from the lab's segment on a new TLS connection. Raise Refused or Unreachable."""
        self.tls.set_ecdh_curve(QUICK_CURVE)
        connection = http.client.HTTPSConnection(master.ip, self.api_port, timeout=timeout_seconds, context=self.tls)
        payload = None if body is None else json.dumps(body)
        with entered(self.lab.segment), closing(connection):
            try:
                connection.request(method, path, payload, {"Content-Type": "application/json"})
                response = connection.getresponse()
                data = response.read()
            except (OSError, http.client.HTTPException) as error:
                raise Unreachable(f"{master.name}: {error!r}") from error
        if response.status >= 300:
            raise Refused(response.status, data[:500].decode(errors="replace"))
        return data

    def request(self, method: str, path: str, body: object = None, *, master: Host | None = None) -> Any:
        """Send a request, by default to the first master, and return its decoded response."""
        return json.loads(self.send(master or self.masters[0], method, path, body) or "null")


def run_on_each(hosts: Sequence[Host], work: Callable[[Host], object]) -> None:
    """Call ``work`` for all hosts concurrently."""
    with ThreadPoolExecutor(len(hosts)) as pool:
        list(pool.map(work, hosts))
