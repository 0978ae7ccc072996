"""Sets the OOM scores of a running container's processes. Blocking.

The kernel kills the process with the highest sum of its resident memory and its oom_score_adj, which counts in
thousandths of the memory that has run out. Source: Linux, proc_pid_oom_score_adj(5).
"""

from __future__ import annotations

import contextlib
import os
from pathlib import Path

from orchestr8.worker.cgroups import ControlGroup, kernel_text
from orchestr8.worker.runtime.base import OomRank

_SCORE_MAX, _SCORE_MIN = 1000, 3  # the lowest still comes before a Guaranteed pod that fills the node
_PROCESSES_MAX = 1024
_PAGE_BYTES = os.sysconf("SC_PAGE_SIZE")


def process_score(rank: OomRank, resident_bytes: int) -> int:
    """Return the score that cancels all of a process's memory, except as much as its container may have leaked."""
    innocent = max(resident_bytes - rank.suspect_bytes, 0)
    return max(min(_SCORE_MAX - _SCORE_MAX * innocent // rank.limit_bytes, rank.score_max), _SCORE_MIN)


def apply_rank(group: ControlGroup, rank: OomRank) -> None:
    """Processes may exit meanwhile, and a worker without CAP_SYS_RESOURCE may be unable to lower a score."""
    with contextlib.suppress(OSError):
        for pid in kernel_text(f"{group.memory}/cgroup.procs").split()[:_PROCESSES_MAX]:
            with contextlib.suppress(OSError):
                resident = int(kernel_text(f"/proc/{pid}/statm").split()[1]) * _PAGE_BYTES
                Path(f"/proc/{pid}/oom_score_adj").write_text(str(process_score(rank, resident)))
