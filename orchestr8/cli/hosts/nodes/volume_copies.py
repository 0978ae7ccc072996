"""Waits until the replicated volumes on a node have a complete copy on another node."""

from __future__ import annotations

from orchestr8.api.encoding import codec
from orchestr8.api.storage.redundancy import ReplicatedVolume, replicated_volumes
from orchestr8.api.storage.replication import REPLICATION
from orchestr8.cli.output import printing
from orchestr8.cli.output.failures import TIMED_OUT, Failure
from orchestr8.cli.transport.cluster import Cluster
from orchestr8.errors import Forbidden
from orchestr8.util.terminal_text import sanitized

_POLL_SECONDS = 1.0


def list_replicated_volumes(cluster: Cluster) -> list[ReplicatedVolume]:
    documents = cluster.list(cluster.find("persistentvolumes"), None)
    annotated = (each for each in documents if REPLICATION in (each["metadata"].get("annotations") or {}))
    return replicated_volumes(codec.from_builtins("PersistentVolume", each) for each in annotated)


class CopyWaiter:
    """The wait of one command. ``skip_option`` is the command's flag that skips the wait."""

    def __init__(self, cluster: Cluster, skip_option: str) -> None:
        self._cluster = cluster
        self._skip_option = skip_option
        self._is_forbidden = False

    def print_forecast(self, node: str) -> None:
        printing.print_warnings(
            f"the drain would wait until volume {each.label} is Protected; it is {each.describe()}"
            for each in self._dependent_volumes(node)
        )

    def wait(self, node: str, deadline: float) -> bool:
        """Wait until no volume depends on the node, and return whether any did. Raises Failure at the deadline."""
        announced: set[str] = set()
        with printing.ProgressLine() as progress:
            while volumes := self._dependent_volumes(node):
                for each in volumes:
                    if each.label not in announced:
                        announced.add(each.label)
                        progress.print_line(sanitized(self._announcement(each, node)), err=True)
                states = sanitized("; ".join(f"{each.label} is {each.describe()}" for each in volumes))
                if (seconds_left := deadline - self._cluster.clock.monotonic_seconds()) <= 0:
                    raise Failure(
                        f"timed out waiting for the replicated volumes on {node} to be Protected: {states}",
                        f"see `orchestr8 status` and run the command again, or add {self._skip_option}",
                        TIMED_OUT,
                    )
                progress.update(states)
                self._cluster.clock.sleep(min(_POLL_SECONDS, seconds_left))
        return bool(announced)

    def _announcement(self, volume: ReplicatedVolume, node: str) -> str:
        return (
            f"waiting until volume {volume.label} is Protected, because it needs its copy on {node} "
            f"({self._skip_option} skips this); it is {volume.describe()}"
        )

    def _dependent_volumes(self, node: str) -> list[ReplicatedVolume]:
        if self._is_forbidden:
            return []
        try:
            return [each for each in list_replicated_volumes(self._cluster) if each.depends_on(node)]
        except Forbidden:  # a drain requires only the permissions of `kubectl drain`
            self._is_forbidden = True
            printing.print_warnings(["not checking for replicated volumes, because you may not list persistentvolumes"])
            return []
