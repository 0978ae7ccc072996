"""Record a lab in ``/var/tmp/o8lab-ID/record.json``, so that another process can tear it down.

The names of its namespaces, cgroups and directory derive from its id, so the record holds little more than the owner.
Starting a lab tears down every lab whose owner has exited, unless it was explicitly kept.
"""

from __future__ import annotations

import json
import os
import secrets
import subprocess
import tempfile
import time
from dataclasses import asdict, dataclass, replace
from pathlib import Path

from orchestr8.util.trees import remove_tree
from tests.cluster.lab import cgroups

# Must be on a real disk, and outside the directories that are private to each host (/etc, /root, /var/lib, /run).
BASE = Path(os.environ.get("ORCHESTR8_LAB_DIR", "/var/tmp"))
_PREFIX = "o8lab-"
_NETNS = Path("/run/netns")


@dataclass(frozen=True)
class Record:
    """The record of one lab.

    ``owner_start`` is the owner's start time in clock ticks, which guards against pid reuse. ``kept_as`` is the name
    under which the lab is kept, or "" if it ends with its owner.
    """

    id: str
    owner_pid: int
    owner_start: str
    kept_as: str = ""
    hosts: tuple[str, ...] = ()

    @property
    def directory(self) -> Path:
        return BASE / f"{_PREFIX}{self.id}"

    def save(self) -> None:
        """Save the record. A new directory appears atomically with it, since one without a record may be swept."""
        text = json.dumps(asdict(self), indent=1)
        if self.directory.exists():
            temporary = self.directory / "record.json.new"
            temporary.write_text(text)
            temporary.replace(self.directory / "record.json")
        else:
            unborn = Path(tempfile.mkdtemp(prefix=".new-", dir=BASE))
            unborn.chmod(0o755)
            (unborn / "record.json").write_text(text)
            unborn.rename(self.directory)

    def owner_lives(self) -> bool:
        return start_time(self.owner_pid) == self.owner_start


def create(hosts: tuple[str, ...]) -> Record:
    """Save and return the record of a lab that this process is about to build."""
    pid = os.getpid()
    record = Record(id=secrets.token_hex(3), owner_pid=pid, owner_start=start_time(pid) or "", hosts=hosts)
    record.save()
    return record


def keep(record: Record, name: str) -> None:
    """Keep the lab until an explicit ``down`` removes it."""
    replace(record, kept_as=name).save()


def kept(name: str) -> list[str]:
    """Return the ids of the labs that are kept under this name."""
    records = (load(lab_id) for lab_id in sorted(lab_ids()))
    return [record.id for record in records if record is not None and record.kept_as == name]


def load(lab_id: str) -> Record | None:
    path = BASE / f"{_PREFIX}{lab_id}" / "record.json"
    try:
        fields = json.loads(path.read_text())
    except (FileNotFoundError, json.JSONDecodeError):
        return None
    return Record(**{**fields, "hosts": tuple(fields["hosts"])})


def lab_ids() -> set[str]:
    """Return the id of every lab on this machine.

    A lab's directory is created first and removed last, so resources without a directory are not ours. For example, a
    container can see the cgroups of labs outside it.
    """
    return {path.name.removeprefix(_PREFIX) for path in BASE.glob(f"{_PREFIX}*")}


def netns_names(lab_id: str) -> list[str]:
    return sorted(path.name for path in _NETNS.glob(f"{_PREFIX}{lab_id}-*")) if _NETNS.is_dir() else []


def take_down(lab_id: str) -> None:
    """Remove whatever exists of the lab's processes, namespaces, cgroups and files."""
    cgroups.kill(lab_id)
    for name in netns_names(lab_id):
        subprocess.run(["ip", "netns", "delete", name], check=False, capture_output=True)
    cgroups.remove(lab_id)
    directory = BASE / f"{_PREFIX}{lab_id}"
    deadline = time.monotonic() + 5
    while directory.exists():
        remove_tree(directory, ignore_errors=time.monotonic() < deadline)


def sweep(*, kept_too: bool = False) -> list[str]:
    """Tear down every lab whose owner has exited, and kept labs if ``kept_too``. Return their ids."""
    swept = []
    for lab_id in sorted(lab_ids()):
        record = load(lab_id)
        if record is not None and record.kept_as and not kept_too:
            continue
        if record is not None and not record.kept_as and record.owner_lives():
            continue
        take_down(lab_id)
        swept.append(lab_id)
    return swept


def start_time(pid: int) -> str | None:
    """Return field 22 of /proc/PID/stat, which together with the pid identifies a process until reboot."""
    try:
        text = Path(f"/proc/{pid}/stat").read_text()
    except (FileNotFoundError, ProcessLookupError):
        return None
    return text.rpartition(")")[2].split()[19]
