"""Manage labs from a shell.

python -m tests.cluster.lab list                       list the labs
python -m tests.cluster.lab down [ID ...]              tear down the named labs, or all orphaned and kept labs
python -m tests.cluster.lab enter ID HOST [COMMAND ..] run a command (by default a shell) in a host
"""

from __future__ import annotations

import os
import sys
from pathlib import Path

from tests.cluster.lab import cgroups, record
from tests.cluster.lab.host import entering


def main(arguments: list[str]) -> int:
    match arguments:
        case [] | ["list"]:
            for lab_id in sorted(record.lab_ids()):
                lab_record = record.load(lab_id)
                state = (
                    "no record"
                    if lab_record is None
                    else f"kept as {lab_record.kept_as}"
                    if lab_record.kept_as
                    else f"owner {lab_record.owner_pid}"
                )
                print(lab_id, state, *(lab_record.hosts if lab_record else ()))
        case ["down"]:
            print("taken down:", *(record.sweep(kept_too=True) or ["nothing"]))
        case ["down", *lab_ids]:
            for lab_id in lab_ids:
                record.take_down(lab_id)
            print("taken down:", *lab_ids)
        case ["enter", lab_id, host, *command]:
            directories = cgroups.settle(lab_id, host)
            argv = entering(host, _init_pid(lab_id, host), directories, command or ["sh"])
            os.execvp(argv[0], argv)
        case _:
            print(__doc__, file=sys.stderr)
            return 2
    return 0


def _init_pid(lab_id: str, host: str) -> int:
    """Return the outside pid of the host's init process."""
    for pid in sorted(cgroups.processes(lab_id, host)):
        try:
            status = Path(f"/proc/{pid}/status").read_text()
        except (FileNotFoundError, ProcessLookupError):  # it has ended since it was listed
            continue
        (numbers,) = (line.split()[1:] for line in status.splitlines() if line.startswith("NSpid:"))
        if numbers[1:] == ["1"]:  # the init of a container is one level deeper
            return pid
    raise SystemExit(f"lab {lab_id} has no host {host} that is on: see `python -m tests.cluster.lab list`")


sys.exit(main(sys.argv[1:]))
