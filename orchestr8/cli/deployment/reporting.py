"""Output that both kinds of deployment share."""

from __future__ import annotations

import contextlib
import sys
from collections.abc import Callable, Iterable, Iterator
from typing import TextIO

import msgspec

from orchestr8.applications.objects import Document
from orchestr8.cli.cluster import Cluster
from orchestr8.cli.failures import Failure
from orchestr8.cli.objects.changes import ChangeSender
from orchestr8.cli.objects.rollouts import PodProblemFinder
from orchestr8.cli.verbs.why import print_log
from orchestr8.errors import Orchestr8Error
from orchestr8.problems import CrashLog


def keeping_stdout_for_objects(sender: ChangeSender) -> contextlib.AbstractContextManager[TextIO]:
    """Send messages to stderr if the user asked for an output format."""
    return contextlib.redirect_stdout(sys.stderr if sender.has_format else sys.stdout)


@contextlib.contextmanager
def showing_crash_logs(cluster: Cluster, workloads: Callable[[], Iterable[Document]]) -> Iterator[None]:
    """If the block fails, first print the last log lines of each workload whose newest pods crash."""
    try:
        yield
    except Failure:
        with contextlib.suppress(Orchestr8Error), contextlib.redirect_stdout(sys.stderr):
            for workload in workloads():
                finder = PodProblemFinder(cluster)
                finder.check(workload, force=True)
                if log := (finder.problem or {}).get("log"):
                    print_log(cluster, msgspec.convert(log, CrashLog))
        raise
