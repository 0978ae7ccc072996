"""Remote operations on a node's host: changing its roles, and waiting for the result."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Any
from urllib.parse import quote

from orchestr8.cli.deps import command_deps
from orchestr8.cli.output import printing
from orchestr8.cli.output.failures import TIMED_OUT, Failure
from orchestr8.cli.transport.cluster import MASTERS_PATH, Cluster
from orchestr8.errors import DeadlineExceeded, Unavailable

RECONNECT_SECONDS = 60.0
_SHORTEST_POLL_SECONDS, _LONGEST_POLL_SECONDS = 0.1, 0.5

Document = dict[str, Any]


def request_host_action(cluster: Cluster, node: str, action: str, **params: str) -> None:
    """Request a host action, such as stop-worker, from the node's worker."""
    cluster.api.request("POST", f"/orchestr8/v1/nodes/{quote(node, safe='')}/{action}", params)


def list_masters(cluster: Cluster) -> list[Document]:
    masters: list[Document] = cluster.api.get(MASTERS_PATH)["masters"]
    return masters


def remove_master(cluster: Cluster, name: str, *, force: bool = False) -> Document:
    """Remove a master from the membership, and return the new list of masters with any warnings."""
    path = f"{MASTERS_PATH}/{quote(name, safe='')}/remove"
    response: Document = cluster.api.request("POST", path, {"force": force}).json()
    return response


def master_on(node: Document, masters: Sequence[Document]) -> Document | None:
    """Return the master on the same host as the node, matched by name or address."""
    addresses = {each["address"] for each in node.get("status", {}).get("addresses") or ()}
    by_name = (each for each in masters if each["name"] == node["metadata"]["name"])
    by_address = (each for each in masters if each["address"].rpartition(":")[0].strip("[]") in addresses)
    return next(by_name, None) or next(by_address, None)


def master_wait_reason(cluster: Cluster, name: str, *, must_vote: bool) -> str:
    """Describe why the master is not ready yet, or return ""."""
    master = next((each for each in list_masters(cluster) if each["name"] == name), None)
    if master is None or not master["connected"]:
        return f"master {name} is not connected"
    return f"master {name} is catching up" if must_vote and master["role"] == "learner" else ""


def wait_while(pending: Callable[[], str], timeout_seconds: float, hint: str) -> None:
    """Poll ``pending`` and show its result until it returns "", tolerating unreachable masters. Raises Failure."""
    clock = command_deps().clock
    started = clock.monotonic_seconds()
    with printing.ProgressLine() as progress:
        while True:
            try:
                reason = pending()
            except (Unavailable, DeadlineExceeded):
                reason = "no master is reachable"
            if not reason:
                return
            if (elapsed := clock.monotonic_seconds() - started) >= timeout_seconds:
                raise Failure(f"timed out after {printing.format_duration(timeout_seconds)}: {reason}", hint, TIMED_OUT)
            progress.update(reason)
            clock.sleep(min(max(_SHORTEST_POLL_SECONDS, elapsed / 20), _LONGEST_POLL_SECONDS))
