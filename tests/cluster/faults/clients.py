"""Write and watch continuously: ``python -m tests.cluster.faults.clients KUBECONFIG NAMESPACE DIRECTORY``.

The clients write until standard input closes, and watch until they are killed. Writers create uniquely named
ConfigMaps, and read, write and compare-and-swap a few shared ones, the registers. A call that exceeds ANSWER_SECONDS
has an unknown outcome, and the client moves to the next master. One watcher per master follows all changes, resumes
from its last revision and never relists. One observer per master records the leader that the master reports. Results
are appended to ``ops.jsonl`` (history.Op), ``watch-MASTER.jsonl`` and ``seen.jsonl`` in DIRECTORY. Times are in seconds
of the machine's monotonic clock.
"""

from __future__ import annotations

import http.client
import itertools
import json
import math
import random
import ssl
import sys
import threading
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any
from urllib.parse import urlsplit

from orchestr8.client import access
from tests.cluster.api import QUICK_CURVE
from tests.simulation.checkers.history import Call, Op, dump

WRITERS = 8
REGISTERS = 6
ANSWER_SECONDS = 3.0
_PACE_SECONDS = 0.07  # between the starts of calls: about 90 writes a second, even if responses are slow
_AFTER_FAILURE_SECONDS = 0.05
_AFTER_EXPIRY_SECONDS = 1.0  # an expired watch keeps failing, because the watcher never relists
_START_SECONDS = 60.0
# A status request makes the master query all its peers several times, so it costs much more than a write.
_POLL_SECONDS = 0.1
_STABLE_POLL_SECONDS = 0.5
_STABLE_AFTER_SECONDS = 2.0
_STATUS = "/orchestr8/v1/status"
_FAILED = (400, 403, 404, 422, 429, 503, 507)  # statuses that guarantee that the call had no effect

Answered = Callable[[Call, float, dict[str, Any]], None]


class Place:
    """One client's list of masters, and the collection that it works on."""

    def __init__(self, credentials: access.Access, namespace: str, first: int) -> None:
        servers = list(credentials.servers)
        self.servers = servers[first % len(servers) :] + servers[: first % len(servers)]
        self.path = f"/api/v1/namespaces/{namespace}/configmaps"
        self.context: ssl.SSLContext = access.ssl_context(credentials)
        self.context.set_ecdh_curve(QUICK_CURVE)

    def connect(self, timeout_seconds: float) -> http.client.HTTPSConnection:
        """Connect to the first master eagerly, so that a failure here means that no request was sent."""
        place = urlsplit(self.servers[0])
        connection = http.client.HTTPSConnection(
            place.hostname or "", place.port, timeout=timeout_seconds, context=self.context
        )
        connection.connect()
        return connection

    def next(self) -> None:
        self.servers.append(self.servers.pop(0))


class Lines:
    """A thread-safe, append-only file."""

    def __init__(self, path: Path) -> None:
        self._file = path.open("ab", buffering=0)
        self._lock = threading.Lock()

    def add(self, line: bytes) -> None:
        with self._lock:
            self._file.write(line)

    def add_json(self, **fields: Any) -> None:
        self.add(json.dumps(fields).encode() + b"\n")


class Writer(threading.Thread):
    def __init__(self, number: int, place: Place, ops: Lines, stop: threading.Event) -> None:
        super().__init__()
        self._name = f"c{number}"
        self._place = place
        self._ops = ops
        self._stopping = stop
        self._random = random.Random(number)
        self._known: dict[str, int] = {}  # register -> revision it was last seen at
        self._connection: http.client.HTTPSConnection | None = None

    def run(self) -> None:
        due = time.monotonic() + self._random.uniform(0, _PACE_SECONDS)
        for number in itertools.count():
            if self._stopping.wait(max(0, due - time.monotonic())):
                return
            due = time.monotonic() + _PACE_SECONDS
            value = f"{self._name}-{number}"
            register = f"register-{self._random.randrange(REGISTERS)}"
            match number % 5:
                case 0 | 1 | 2:
                    self._call(value, "cas", value, expected=0)
                case 3:
                    self._call(register, "read", None)
                case _:
                    known = self._known.get(register) if self._random.random() < 0.7 else None
                    self._call(register, "write" if known is None else "cas", value, expected=known)

    def _call(self, key: str, kind: Any, value: str | None, expected: int | None = None) -> None:
        now = time.monotonic
        call = Call(Op(client=self._name, key=key, kind=kind, started=now(), value=value, expected=expected))
        try:
            if self._connection is None:
                self._connection = self._place.connect(ANSWER_SECONDS)
        except OSError:
            call.failed(now())
            self._fail_over()
        else:
            try:
                status, answer = self._send(key, kind, value, expected)
            except (OSError, http.client.HTTPException):
                self._fail_over()  # sent without a response: the outcome is unknown
            else:
                self._record_response(call, status, answer)
        self._ops.add(dump([call.op]))

    def _send(self, key: str, kind: str, value: str | None, expected: int | None) -> tuple[int, dict[str, Any]]:
        assert self._connection is not None
        metadata: dict[str, Any] = {"name": key}
        if expected:
            metadata["resourceVersion"] = str(expected)
        body = {"apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata, "data": {"value": value}}
        item = f"{self._place.path}/{key}"
        method = "GET" if kind == "read" else "POST" if expected == 0 else "PUT"
        path = self._place.path if method == "POST" else item
        payload = None if kind == "read" else json.dumps(body)
        self._connection.request(method, path, payload, {"Content-Type": "application/json"})
        answer = self._connection.getresponse()
        text = answer.read()
        return answer.status, json.loads(text)

    def _record_response(self, call: Call, status: int, answer: dict[str, Any]) -> None:
        now, op = time.monotonic(), call.op
        if status in (200, 201):
            revision = int(answer["metadata"]["resourceVersion"])
            call.ok(now, revision, answer["data"]["value"])
            if op.key.startswith("register-"):
                self._known[op.key] = revision
        elif status == 409 and op.expected is not None:
            call.refused(now)
            self._known.pop(op.key, None)
        elif status in (*_FAILED, 409):
            call.failed(now)
            self._fail_over()
        else:
            self._fail_over()

    def _fail_over(self) -> None:
        if self._connection is not None:
            self._connection.close()
            self._connection = None
        self._place.next()
        time.sleep(_AFTER_FAILURE_SECONDS)


class Watcher(threading.Thread):
    """A thread that watches one master and, if that fails, resumes on the next from the same revision."""

    def __init__(self, number: int, place: Place, revision: int, directory: Path) -> None:
        super().__init__(daemon=True)
        self._place = place
        self._revision = revision
        self._lines = Lines(directory / f"watch-{number}.jsonl")

    def run(self) -> None:
        while True:
            connection = None
            try:
                connection = self._place.connect(ANSWER_SECONDS)
                self._follow(connection)
            except (OSError, http.client.HTTPException):
                self._place.next()
                time.sleep(_AFTER_FAILURE_SECONDS)
            finally:
                if connection is not None:
                    connection.close()

    def _follow(self, connection: http.client.HTTPSConnection) -> None:
        path = f"{self._place.path}?watch=1&resourceVersion={self._revision}"
        connection.request("GET", path, headers={"Accept": "application/json"})
        answer = connection.getresponse()
        if answer.status != 200:
            raise http.client.HTTPException(str(answer.status))
        for line in answer:
            event = json.loads(line)
            obj = event["object"]
            if event["type"] == "ERROR":
                self._lines.add_json(type="ERROR", code=obj.get("code"), at=time.monotonic())
                if obj.get("code") == 410:
                    time.sleep(_AFTER_EXPIRY_SECONDS)
                raise http.client.HTTPException("the watch has ended")
            self._revision = int(obj["metadata"]["resourceVersion"])
            if "value" not in obj.get("data", {}):
                continue  # skip the CA certificate that every namespace has
            self._lines.add_json(
                type=event["type"],
                name=obj["metadata"]["name"],
                value=obj.get("data", {}).get("value"),
                revision=self._revision,
                at=time.monotonic(),
            )


class Observer(threading.Thread):
    """A thread that records every change of one master's term and leader.

    It polls less often while the master keeps reporting the same leader. Terms only increase, so an election between
    two polls is still noticed.
    """

    def __init__(self, place: Place, lines: Lines) -> None:
        super().__init__(daemon=True)
        self._place = place
        self._lines = lines

    def run(self) -> None:
        connection: http.client.HTTPSConnection | None = None
        last: tuple[Any, ...] = ()
        stable_at = math.inf
        while True:
            time.sleep(_STABLE_POLL_SECONDS if time.monotonic() > stable_at else _POLL_SECONDS)
            try:
                connection = connection or self._place.connect(ANSWER_SECONDS)
                connection.request("GET", _STATUS)
                status = json.loads(connection.getresponse().read())
            except (OSError, http.client.HTTPException):
                if connection is not None:
                    connection.close()
                connection, stable_at = None, time.monotonic() + _STABLE_AFTER_SECONDS
                continue
            if "answeredBy" not in status:
                continue  # an error response, for example from a master that was replaced
            seen = (status["answeredBy"], status["term"], status["leader"], status.get("claim"))
            if seen != last:
                last = seen
                stable_at = time.monotonic() + _STABLE_AFTER_SECONDS if status["leader"] else math.inf
                self._lines.add_json(master=seen[0], term=seen[1], leader=seen[2], claim=seen[3], at=time.monotonic())


def main(kubeconfig: str, namespace: str, directory: Path) -> None:
    stop = threading.Event()
    credentials = access.load([Path(kubeconfig)])
    ops, seen = Lines(directory / "ops.jsonl"), Lines(directory / "seen.jsonl")
    start = Place(credentials, namespace, 0)
    connection = start.connect(_START_SECONDS)
    connection.request("GET", start.path)
    revision = int(json.loads(connection.getresponse().read())["metadata"]["resourceVersion"])
    connection.close()
    masters = range(len(credentials.servers))
    threads: list[threading.Thread] = [
        *(Watcher(number, Place(credentials, namespace, number), revision, directory) for number in masters),
        *(Observer(Place(credentials, namespace, number), seen) for number in masters),
    ]
    writers = [Writer(number, Place(credentials, namespace, number), ops, stop) for number in range(WRITERS)]
    for thread in [*threads, *writers]:
        thread.start()
    print("started", flush=True)
    sys.stdin.read()
    stop.set()
    for writer in writers:
        writer.join()
    print("done writing", flush=True)
    threading.Event().wait()  # let the watchers catch up; the test kills this process


if __name__ == "__main__":
    main(sys.argv[1], sys.argv[2], Path(sys.argv[3]))
