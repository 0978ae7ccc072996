"""A lab: hosts on one network segment without an uplink, with injectable network faults.

10.77.0.1 is the segment itself, where clients outside the cluster run (``lab.outside``). Hosts are 10.77.0.11, .12, ...
in the given order, and the registry is .2. All resources are named after the lab's id, so several labs can run
concurrently and be torn down independently.
"""

from __future__ import annotations

import subprocess
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from types import TracebackType
from typing import Any

from tests.cluster.lab import cgroups, record
from tests.cluster.lab.host import Host
from tests.cluster.lab.segment import PREFIX, LabFailed, Segment, run
from tests.support.isolation import isolate

CLIENT_ADDRESS = "10.77.0.1"  # where the hosts reach the servers of a test
REGISTRY_HOST = "registry"
REGISTRY = "registry.lab:5000"
_OUTSIDE = "outside"  # the cgroup of processes that run on the segment itself
_FAULT_TABLE = "inet lab_fault"


class Lab:
    """A set of hosts, which boot on entering ``with Lab(hosts=["m1", "w1"]) as lab``.

    ``registry`` adds a host named ``registry``, which every host's Podman trusts. ``registry.start(lab)`` serves images
    there. ``keep`` is a name under which the lab outlives this process until ``python -m tests.cluster.lab down``,
    unless the block raises an exception.

    Entering a lab takes this process off the machine's network, which may use the same addresses.
    """

    def __init__(self, hosts: Sequence[str], *, registry: bool = False, keep: str = "") -> None:
        self._names = tuple(hosts)
        self._with_registry = registry
        self._keep = keep
        self._hosts: dict[str, Host] = {}
        self._outside: list[subprocess.Popen[Any]] = []
        self._with_faults: set[str] = set()  # the hosts that may have the fault table

    # -- lifetime -----------------------------------------------------------------------------------

    def __enter__(self) -> Lab:
        isolate()
        record.sweep()
        self._record = record.create(self._names)
        try:
            self._build()
        except BaseException:
            self.down()
            raise
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        if self._keep and kind is None:
            record.keep(self._record, self._keep)
        else:
            self.down()

    def down(self) -> None:
        """Tear down the lab. The end of the ``with`` block also calls this."""
        record.take_down(self.id)
        for host in self._hosts.values():
            host.reap()
        for process in self._outside:
            process.wait(timeout=60)

    # -- parts --------------------------------------------------------------------------------------

    @property
    def id(self) -> str:
        return self._record.id

    @property
    def directory(self) -> Path:
        """Return the lab's temporary directory, which is on a real disk and has the same path in every host."""
        return self._record.directory

    @property
    def hosts(self) -> list[Host]:
        return [self._hosts[name] for name in self._names]

    def __getitem__(self, name: str) -> Host:
        return self._hosts[name]

    def outside(self, argv: Sequence[str], *, check: bool = True, timeout_seconds: float = 60) -> str:
        """Run a command on the segment, outside the hosts (address 10.77.0.1), and return its output."""
        done = subprocess.run(
            self.outside_command(argv), capture_output=True, text=True, timeout=timeout_seconds, check=False
        )
        if check and done.returncode != 0:
            raise LabFailed(f"outside: `{' '.join(argv)}` ended with {done.returncode}\n{done.stdout}{done.stderr}")
        return done.stdout

    def popen_outside(self, argv: Sequence[str], **options: Any) -> subprocess.Popen[Any]:
        """Start a program on the segment that is killed with the lab.

        ``options`` are passed to ``subprocess.Popen``. The standard streams default to /dev/null.
        """
        join = "".join(f"echo $$ >{directory}/cgroup.procs && " for directory in cgroups.create(self.id, _OUTSIDE))
        for stream in ("stdin", "stdout", "stderr"):
            options.setdefault(stream, subprocess.DEVNULL)
        command = ["sh", "-c", f'{join}exec "$@"', "outside", *self.outside_command(argv)]
        process = subprocess.Popen(command, start_new_session=True, **options)
        self._outside.append(process)
        return process

    def outside_command(self, argv: Sequence[str]) -> list[str]:
        """Return the command line that runs ``argv`` on the segment."""
        return ["nsenter", f"--net=/run/netns/{self.segment}", "--", *argv]

    @property
    def segment(self) -> str:
        """Return the name of the segment's network namespace, for ``Inside``."""
        return self._segment.netns

    # -- network faults -----------------------------------------------------------------------------

    def cut(self, a: str, b: str) -> None:
        """Drop all packets between a and b, in both directions, until ``heal`` or ``join``."""
        self.cut_one_way(a, b)
        self.cut_one_way(b, a)

    def join(self, a: str, b: str) -> None:
        """Remove the partitions and packet loss between these two hosts only."""
        for source, target in ((a, b), (b, a)):
            self._nft(target, f"{_chain(source, '')}flush chain {_FAULT_TABLE} from-{source}\n")

    def cut_one_way(self, source: str, target: str) -> None:
        """Drop packets from ``source`` to ``target``. The opposite direction still works."""
        self.fault(target, f"ip saddr {self._hosts[source].ip} counter drop", source)

    def cut_dialling(self, source: str, target: str) -> None:
        """Block new connections from ``source`` to ``target``. Established and reverse connections still work."""
        self.fault(target, f"ip saddr {self._hosts[source].ip} tcp flags syn / syn,ack counter drop", source)

    def lose(self, source: str, target: str, percent: int) -> None:
        """Drop ``percent`` percent of the packets from ``source`` to ``target``."""
        self.fault(target, f"ip saddr {self._hosts[source].ip} numgen random mod 100 < {percent} counter drop", source)

    def isolate(self, name: str) -> None:
        """Drop all packets from other hosts to this one until ``heal``. The host keeps running."""
        self.fault(name, f"ip saddr {PREFIX}.0/24 ip saddr != {self._hosts[name].ip} counter drop")

    def fault(self, target: str, rule: str, source: str = "anyone") -> None:
        """Add an nft rule for packets that arrive at ``target``, ahead of connection tracking.

        Rules accumulate. ``source`` names the host that the rule concerns, so that ``join`` can remove it.
        """
        self._nft(target, _chain(source, rule))

    def fault_packets(self, target: str) -> int:
        """Return how many packets the faults at ``target`` dropped. 0 means that no fault took effect."""
        self._nft(target, f"table {_FAULT_TABLE}\n")
        netns = f"--net=/run/netns/{self._hosts[target].netns}"
        words = run("nsenter", netns, "nft", "list", "table", *_FAULT_TABLE.split()).split()
        return sum(int(words[i + 1]) for i, word in enumerate(words) if word == "packets")

    def heal(self) -> None:
        """Remove every fault from every running host."""
        for name in sorted(self._with_faults):
            if self._hosts[name].is_on:
                self._nft(name, f"table {_FAULT_TABLE}\ndelete table {_FAULT_TABLE}\n")
            self._with_faults.discard(name)

    # -- building -----------------------------------------------------------------------------------

    def _nft(self, name: str, text: str) -> None:
        self._with_faults.add(name)
        run("nsenter", f"--net=/run/netns/{self._hosts[name].netns}", "nft", "-f", "-", stdin=text)

    def _build(self) -> None:
        self._segment = Segment(self.id)
        self._segment.make()
        addresses = {name: f"{PREFIX}.{number}" for number, name in enumerate(self._names, start=11)}
        if self._with_registry:
            addresses[REGISTRY_HOST] = f"{PREFIX}.2"
        named = {REGISTRY.partition(":")[0] if name == REGISTRY_HOST else name: ip for name, ip in addresses.items()}
        hosts_file = "127.0.0.1 localhost\n" + "".join(f"{ip} {name}\n" for name, ip in named.items())
        for name, ip in addresses.items():
            host = Host(self.id, name, ip, self.directory / name, self._segment)
            host.prepare_disk(hosts_file, REGISTRY)
            self._hosts[name] = host
        with ThreadPoolExecutor(max_workers=4) as pool:
            for _ in pool.map(Host.boot, self._hosts.values()):
                pass


def _chain(source: str, rule: str) -> str:
    """Return a rule in the chain for its source, so that all rules for one source can be flushed together."""
    hook = "type filter hook prerouting priority -400"
    return f"table {_FAULT_TABLE} {{\nchain from-{source} {{\n{hook}\n{rule}\n}}\n}}\n"
