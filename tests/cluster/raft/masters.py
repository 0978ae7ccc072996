"""Run masters' stores as real processes, with real TLS and disk, on the loopback of a private namespace."""

from __future__ import annotations

import datetime as dt
import itertools
import json
import os
import subprocess
import sys
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from queue import Empty, SimpleQueue
from typing import Any

from orchestr8.pki import ca, certificates, files

ROOT = Path(__file__).resolve().parents[3]
_ANSWER_SECONDS = 90.0
_numbers = itertools.count()


class Master:
    """One master process. A thread drains its output, so that the process never blocks on the test."""

    def __init__(self, namespace: str, directory: Path, name: str, members: dict[str, str], seed: str = "") -> None:
        self.name = name
        self.acks: list[dict[str, Any]] = []
        self.lives = 0  # how often its store was opened; rejoining as a new member reopens it
        self.is_voting = False  # whether it has become a voter and learnt of a leader
        self._answers: SimpleQueue[dict[str, Any]] = SimpleQueue()
        self._log = (directory / "stderr.log").open("ab")
        program = (sys.executable, "-m", "tests.cluster.raft.master")
        self.process = subprocess.Popen(
            [*("ip", "netns", "exec", namespace), *program, str(directory), name, json.dumps(members), seed],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            stderr=self._log,
            cwd=ROOT,
        )
        self._reader = threading.Thread(target=self._read, daemon=True)
        self._reader.start()

    def _read(self) -> None:
        assert self.process.stdout is not None
        for line in self.process.stdout:
            if not line.endswith(b"\n"):
                return  # truncated by the kill, so no client can have relied on it
            value = json.loads(line)
            if "ready" in value:
                self.lives += 1
            if "ready" in value and self.lives > 1:
                continue
            if "ack" in value:
                self.acks.append(value)
            elif "voting" in value:
                self.is_voting = True
            else:
                self._answers.put(value)

    def order(self, do: str, **details: Any) -> None:
        assert self.process.stdin is not None
        self.process.stdin.write(json.dumps({"do": do, **details}).encode() + b"\n")
        self.process.stdin.flush()

    def answer(self, seconds: float = _ANSWER_SECONDS) -> dict[str, Any]:
        try:
            return self._answers.get(timeout=seconds)
        except Empty:
            raise TimeoutError(
                f"{self.name} did not respond within {seconds} s (exit code {self.process.poll()})"
            ) from None

    def ask(self, do: str, **details: Any) -> dict[str, Any]:
        self.order(do, **details)
        return self.answer(details.get("seconds", 0) + _ANSWER_SECONDS)

    def kill(self) -> None:
        """Send SIGKILL, and read every line that was written before it."""
        self.process.kill()
        self.process.wait()
        self._reader.join()
        self._close()

    def stop(self) -> None:
        assert self.process.stdin is not None
        self.process.stdin.close()
        self.process.wait(timeout=20)
        self._reader.join()
        self._close()

    def _close(self) -> None:
        assert self.process.stdin is not None and self.process.stdout is not None
        if not self.process.stdin.closed:
            self.process.stdin.close()
        self.process.stdout.close()
        self._log.close()


class Masters:
    """A group of master processes. ``seed`` seeds the message faults, and "" disables them."""

    def __init__(self, namespace: str, directory: Path, size: int, seed: str = "") -> None:
        self.namespace = namespace
        self.directory = directory
        self.seed = seed
        self.members = {f"m{number}": f"127.0.0.{number}:7443" for number in range(1, size + 1)}
        self.running: dict[str, Master] = {}
        now = dt.datetime.now(dt.UTC)
        authority = ca.create(now)
        for name, address in self.members.items():
            key = ca.new_key()
            subject = certificates.master(name, [address.partition(":")[0]])
            certificate = certificates.issue(authority, key.public_key(), subject, now)
            identity = files.TlsIdentity(authority.certificate_pem, certificate, ca.key_to_pem(key))
            files.save_identity(directory / name, identity)

    def start(self, *names: str) -> None:
        """Start the named masters, or all of them, and wait until they accept commands.

        For a new cluster, also wait until all are voters. A master that starts after the first election assumes that it
        has lost its data. It then reopens its store, which cancels commands, and rejoins as a learner.
        """
        started = list(names or self.members)
        is_new = not names and not any((self.directory / name / "raft").exists() for name in started)
        for name in started:
            self.begin(name)
        for name in started:
            assert self.running[name].answer()["ready"] == name
        if is_new:
            wait_for(lambda: all(master.is_voting for master in self.running.values()))

    def begin(self, name: str) -> Master:
        """Start a master without waiting for it to be ready."""
        seed = f"{self.seed} of {name}" if self.seed else ""
        self.running[name] = Master(self.namespace, self.directory / name, name, self.members, seed)
        return self.running[name]

    def kill(self, *names: str) -> list[Master]:
        """Kill the masters simultaneously, by sending every signal before waiting for any of them."""
        gone = [self.running.pop(name) for name in names or list(self.running)]
        for master in gone:
            master.process.kill()
        for master in gone:
            master.kill()
        return gone

    def leader(self, seconds: float = 60.0) -> Master:
        end = time.monotonic() + seconds
        while time.monotonic() < end:
            for master in self.running.values():
                status = master.ask("status")
                if status["role"] == "leader" and status["claim"]:
                    return master
            time.sleep(0.02)
        raise TimeoutError("no leader")

    def followers(self) -> list[Master]:
        leader = self.leader()
        return [master for master in self.running.values() if master is not leader]

    def held(self) -> list[dict[str, Any]]:
        """Return each running master's revisions by name and its digest, after a read barrier and at one index."""
        while True:
            answers = [master.ask("names") for master in self.running.values()]
            if len({answer["index"] for answer in answers}) == 1:
                return answers  # the indexes differ while a new leader's claim is being replicated

    def wait_durable(self) -> None:
        """Wait until every running master has the whole log on its disk."""

        def is_durable() -> bool:
            statuses = [master.ask("status") for master in self.running.values()]
            return len({status[index] for status in statuses for index in ("last_index", "durable_index")}) == 1

        wait_for(is_durable)

    def assert_kept(self, acknowledged: dict[str, int]) -> None:
        """Check that every master has every acknowledged write at its revision, and that their digests match."""
        answers = self.held()
        for answer in answers:
            revisions = answer["names"]
            missing = [name for name in acknowledged if name not in revisions]
            assert not missing, f"{len(missing)} of {len(acknowledged)} acknowledged writes are lost: {missing[:5]}"
            moved = [name for name, revision in acknowledged.items() if revisions[name] != revision]
            assert not moved, f"stored at a different revision than was acknowledged: {moved[:5]}"
        assert len({answer["digest"] for answer in answers}) == 1

    def close(self) -> None:
        for master in list(self.running.values()):
            master.kill()


@contextmanager
def masters(directory: Path, size: int = 3, seed: str = "") -> Iterator[Masters]:
    namespace = f"o8raft-{os.getpid()}-{next(_numbers)}"
    _ip("netns", "add", namespace)
    try:
        _ip("-n", namespace, "link", "set", "lo", "up")
        cluster = Masters(namespace, directory, size, seed)
        try:
            yield cluster
        finally:
            cluster.close()
    finally:
        _ip("netns", "del", namespace)


def _ip(*arguments: str) -> None:
    subprocess.run(["ip", *arguments], check=True, capture_output=True)


def wait_for(condition: Callable[[], bool], seconds: float = 60.0) -> None:
    end = time.monotonic() + seconds
    while not condition():
        if time.monotonic() > end:
            raise TimeoutError(f"the condition was not met within {seconds:g} s")
        time.sleep(0.005)
