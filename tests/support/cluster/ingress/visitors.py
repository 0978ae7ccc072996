"""A site with a database, and its clients."""

from __future__ import annotations

import http.client
import threading
from concurrent.futures import ThreadPoolExecutor

from tests.cluster.api import until
from tests.cluster.clients.programs import Program
from tests.cluster.manifests import container, deployment
from tests.support.cluster.ingress.ingress import wait_for_response

# Both servers die at once on SIGTERM, with their open requests, and do not retry.
SERVER = """mkdir -p /tmp/cgi-bin; cd /tmp; printf '#!/bin/sh\\n%s\\n' "$PAGE" >cgi-bin/row; chmod +x cgi-bin/row
trap 'exit 0' TERM; httpd -f -p 8080 & wait"""
DATABASE = "echo; echo stored"
SITE = "row=$(wget -qO- http://$DB_SERVICE_HOST/cgi-bin/row); echo; echo $row"


def workload(name: str, page: str, **probe_fields: int) -> dict:
    probe = {"tcpSocket": {"port": 8080}, "periodSeconds": 1, **probe_fields}
    server = container(SERVER, env=[{"name": "PAGE", "value": page}], readinessProbe=probe)
    made = deployment(name, replicas=1, containers=[server], terminationGracePeriodSeconds=30)
    made["spec"]["strategy"] = {"type": "Recreate"}
    return made


def wait_until_stored(address: str, host: str) -> None:
    until(
        "the site reaches its database",
        lambda: wait_for_response(address, host, "/cgi-bin/row"),
        holds=lambda body: body == "stored\n",
    )


def restart(kubectl: Program, name: str) -> None:
    kubectl("rollout", "restart", f"deployment/{name}")
    kubectl("rollout", "status", f"deployment/{name}", "--timeout=120s")


class Visitors:
    """Sends numbered requests at a steady rate, half of them POSTs, while at most ``max_waiting`` are unanswered."""

    def __init__(
        self,
        addresses: list[str],
        host: str,
        interval_seconds: float = 0.2,
        timeout_seconds: float = 120,
        max_waiting: int = 1000,
    ) -> None:
        self._timeout_seconds, self._max_waiting = timeout_seconds, max_waiting
        self._host, self._interval_seconds = host, interval_seconds
        self._addresses, self._stop, self._pool = addresses, threading.Event(), ThreadPoolExecutor(1000)
        self.answers: list = []

    def __enter__(self) -> Visitors:
        self._sender = self._pool.submit(self._send)
        return self

    def __exit__(self, *_: object) -> None:
        self._stop.set()
        self._sender.result()
        self._pool.shutdown()

    def _send(self) -> None:
        while not self._stop.wait(self._interval_seconds):
            if sum(not each.done() for each in self.answers) < self._max_waiting:
                self.answers.append(self._pool.submit(self._ask, len(self.answers)))

    def _ask(self, number: int) -> tuple[int, bytes]:
        address = self._addresses[number // 2 % len(self._addresses)]
        connection = http.client.HTTPConnection(address, timeout=self._timeout_seconds)
        try:
            connection.request("POST" if number % 2 else "GET", f"/cgi-bin/row?{number}", headers={"Host": self._host})
            response = connection.getresponse()
            return response.status, response.read()
        finally:
            connection.close()

    def wait_for_all_so_far(self) -> None:
        sent = len(self.answers) + 2
        until("more requests are sent", lambda: len(self.answers), holds=lambda count: count >= sent)
        assert {each.result() for each in self.answers[:sent]} == {(200, b"stored\n")}
