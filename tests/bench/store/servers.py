"""Launchers for three store members and three etcd members, on one disk and one loopback interface.

Both use mutual TLS for peers and clients, and default settings otherwise.
"""

from __future__ import annotations

import datetime as dt
import http.client
import json
import signal
import subprocess
import sys
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any, Protocol

from orchestr8.pki import ca, certificates, files, tls_contexts
from tests.bench.machine import ROOT, cpu_seconds, memory_mb
from tests.bench.store.pipes import EtcdPipe, dial

START_SECONDS = 30.0


class System(Protocol):
    name: str

    def address(self, member: str) -> str: ...
    def leader(self) -> str: ...
    def syncs(self) -> int: ...
    def start(self, *members: str) -> None: ...


class Members:
    """Base class of both systems, which manages the member processes by name."""

    def __init__(self, directory: Path) -> None:
        self.directory = directory
        self.processes: dict[str, subprocess.Popen[bytes]] = {}

    def cpu_seconds(self) -> float:
        return sum(cpu_seconds(process.pid) for process in self.processes.values())

    def memory_mb(self) -> float:
        """Return the RSS of the largest member."""
        return max(memory_mb(process.pid)["rss"] for process in self.processes.values())

    def kill(self, member: str) -> None:
        process = self.processes.pop(member)
        process.send_signal(signal.SIGKILL)
        process.wait()

    def close(self) -> None:
        for member in list(self.processes):
            self.kill(member)


class Identities:
    """Issuer of certificates from one CA, for the members and the load generator."""

    def __init__(self, directory: Path) -> None:
        self.directory = directory
        self._authority = ca.create(dt.datetime.now(dt.UTC))

    def make(self, name: str, address: str) -> Path:
        key = ca.new_key()
        subject = certificates.master(name, [address])
        certificate = certificates.issue(self._authority, key.public_key(), subject, dt.datetime.now(dt.UTC))
        identity = files.TlsIdentity(self._authority.certificate_pem, certificate, ca.key_to_pem(key))
        files.save_identity(self.directory / name, identity)
        return self.directory / name


class Masters(Members):
    """Three store members, which encrypt their files only if ``encrypted`` is set."""

    def __init__(self, directory: Path, identities: Identities, *, encrypted: bool = True) -> None:
        super().__init__(directory)
        self.name = "masters" if encrypted else "masters-clear"
        self._encrypted = encrypted
        net, letter = (0, "m") if encrypted else (3, "c")
        self.members = {f"{letter}{number}": f"127.0.{net}.{number}:7443" for number in (1, 2, 3)}
        self._directories = {name: identities.make(name, at.partition(":")[0]) for name, at in self.members.items()}

    def address(self, member: str) -> str:
        return self.members[member]

    def start(self, *members: str) -> None:
        for name in members or self.members:
            arguments = [str(self._directories[name]), name, json.dumps(self.members), json.dumps(self._encrypted)]
            with (self.directory / f"{name}.log").open("ab") as log:
                self.processes[name] = subprocess.Popen(
                    [sys.executable, "-m", "tests.bench.store.member", *arguments],
                    stdin=subprocess.PIPE,
                    stdout=subprocess.PIPE,
                    stderr=log,
                    cwd=ROOT,
                )
        for name in members or self.members:
            self._answer(name)
        self.leader()

    def ask(self, member: str, do: str, **details: Any) -> dict[str, Any]:
        stdin = self.processes[member].stdin
        assert stdin is not None
        stdin.write(json.dumps({"do": do, **details}).encode() + b"\n")
        stdin.flush()
        return self._answer(member)

    def leader(self) -> str:
        def leads(member: str) -> bool:
            status = self.ask(member, "status")
            return bool(status["role"] == "leader" and status["applied_index"] >= status["last_index"])

        return _the_one(self.processes, leads, "leads")

    def all_connected(self) -> None:
        others = len(self.members) - 1
        until(lambda: all(len(self.ask(each, "status")["connected"]) == others for each in self.processes), "connected")

    def syncs(self) -> int:
        return sum(int(self.ask(member, "syncs")["syncs"]) for member in self.processes)

    def _answer(self, member: str) -> dict[str, Any]:
        stdout = self.processes[member].stdout
        assert stdout is not None
        line = stdout.readline()
        if not line:
            raise OSError(f"{member} has ended: see {self.directory / member}.log")
        answer: dict[str, Any] = json.loads(line)
        return answer


class Etcd(Members):
    def __init__(self, directory: Path, identities: Identities, *, tls: bool) -> None:
        super().__init__(directory)
        self.name = "etcd" if tls else "etcd-plain"
        self._scheme = "https" if tls else "http"
        net = 1 if tls else 2
        self._hosts = {f"e{number}": f"127.0.{net}.{number}" for number in (1, 2, 3)}
        self._identities = {name: identities.make(f"{self.name}-{name}", host) for name, host in self._hosts.items()}
        self._any = next(iter(self._identities.values()))

    def address(self, member: str) -> str:
        return f"{self._hosts[member]}:2379"

    def start(self, *members: str) -> None:
        for name in members or self._hosts:
            with (self.directory / f"{self.name}-{name}.log").open("ab") as log:
                command = self._command(name)
                self.processes[name] = subprocess.Popen(command, stdout=log, stderr=log)
        for name in members or self._hosts:
            until(lambda name=name: self._answers(name), f"{self.name} {name} answers")  # type: ignore[misc]
        self.leader()

    def leader(self) -> str:
        return _the_one(self.processes, self._leads, "leads")

    def syncs(self) -> int:
        """Count the syncs of the write-ahead log and of the database."""
        wanted = ("etcd_disk_wal_fsync_duration_seconds_count", "etcd_disk_backend_commit_duration_seconds_count")
        lines = [line.split() for member in self.processes for line in self._metrics(member).splitlines()]
        return sum(int(float(words[1])) for words in lines if words and words[0] in wanted)

    def _leads(self, member: str) -> bool:
        pipe = dial(self.name, self.address(member), self._any, 2.0)
        assert isinstance(pipe, EtcdPipe)
        try:
            return pipe.leads()
        finally:
            pipe.close()

    def _answers(self, member: str) -> bool:
        self._leads(member)
        return True

    def _metrics(self, member: str) -> str:
        identity = files.load_identity(self._any)
        assert identity is not None
        host = self._hosts[member]
        connection = http.client.HTTPConnection(host, 2379)
        if self._scheme == "https":
            context = tls_contexts.rpc_client(identity.ca_pem, identity)
            context.set_alpn_protocols(["http/1.1"])
            connection = http.client.HTTPSConnection(host, 2379, context=context)
        try:
            connection.request("GET", "/metrics")
            return connection.getresponse().read().decode()
        finally:
            connection.close()

    def _command(self, name: str) -> list[str]:
        def url(host: str, port: int) -> str:
            return f"{self._scheme}://{host}:{port}"

        directory, host = self._identities[name], self._hosts[name]
        cluster = ",".join(f"{each}={url(at, 2380)}" for each, at in self._hosts.items())
        command = ["etcd", "--name", name, "--data-dir", str(directory / "data"), "--initial-cluster", cluster]
        command += ["--listen-peer-urls", url(host, 2380), "--initial-advertise-peer-urls", url(host, 2380)]
        command += ["--listen-client-urls", url(host, 2379), "--advertise-client-urls", url(host, 2379)]
        if self._scheme == "https":
            for prefix in ("--", "--peer-"):
                command += [
                    f"{prefix}cert-file",
                    str(directory / "tls.crt"),
                    f"{prefix}key-file",
                    str(directory / "tls.key"),
                ]
                command += [f"{prefix}trusted-ca-file", str(directory / "ca.crt"), f"{prefix}client-cert-auth"]
        return command


def _the_one(members: dict[str, Any], holds: Callable[[str], bool], what: str) -> str:
    matching: list[str] = []

    def one() -> bool:
        matching[:] = [member for member in members if holds(member)]
        return len(matching) == 1

    until(one, f"one member {what}")
    return matching[0]


def until(holds: Callable[[], bool], what: str) -> None:
    end = time.monotonic() + START_SECONDS
    last = ""
    while time.monotonic() < end:
        try:
            if holds():
                return
        except OSError as error:
            last = str(error)
        time.sleep(0.02)
    raise TimeoutError(f"{what}: not within {START_SECONDS} s {last}")
