"""Remote operations on a node's host: rebooting it, changing its roles, and waiting for the result."""

from __future__ import annotations

import contextlib
import time
from collections.abc import Callable, Sequence
from typing import Any
from urllib.parse import quote

from orchestr8.api.machinery.conditions import document_is_ready
from orchestr8.api.well_known import REBOOTS_FROM
from orchestr8.cli.cluster import Cluster, ResourceRef
from orchestr8.cli.display import output
from orchestr8.cli.display.wrapping import echo
from orchestr8.cli.failures import TIMED_OUT, Failure
from orchestr8.cli.transport.http import MERGE
from orchestr8.errors import Conflict, DeadlineExceeded, Orchestr8Error, OutcomeUnknown, Unavailable

MASTERS_PATH = "/orchestr8/v1/masters"
REBOOT_SECONDS = 900.0
RECONNECT_SECONDS = 60.0
_POLL_SECONDS = 0.5

Document = dict[str, Any]


def request_host_action(cluster: Cluster, node: str, action: str, **params: str) -> None:
    """Request a host action, such as a reboot, from the node's worker."""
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


def missing_for_quorum(leaving: Document, masters: Sequence[Document]) -> list[str]:
    """Return the disconnected voters if also losing ``leaving`` would lose the quorum, otherwise []."""
    voters = [each for each in masters if each["role"] != "learner"]
    absent = [each["name"] for each in voters if not each["connected"] and each is not leaving]
    return absent if leaving in voters and 2 * (len(voters) - len(absent) - 1) <= len(voters) else []


def check_reboot(cluster: Cluster, item: ResourceRef) -> Document | None:
    """Return the master on the node's host, if any. Raises Conflict if the host cannot or must not reboot now."""
    node, masters = cluster.get(item), list_masters(cluster)
    if not document_is_ready(node):
        raise Conflict(f"cannot reboot node {item.name} because it is not Ready: orchestr8 status")
    master = master_on(node, masters)
    if master is not None and (absent := missing_for_quorum(master, masters)):
        raise Conflict(f"rebooting {item.name} would lose the quorum: first bring back {', '.join(absent)}")
    return master


def reboot_and_wait(cluster: Cluster, item: ResourceRef, timeout_seconds: float) -> None:
    """Reboot a drained node's host, and wait until it is uncordoned and its master has reconnected."""
    master = check_reboot(cluster, item)
    if master is not None and master["role"] == "leader":
        with contextlib.suppress(Conflict):  # no other voter can take over
            leader = cluster.api.request("POST", f"{MASTERS_PATH}/transfer-leadership", {}).json()["leader"]
            echo(f"master {leader} is now the leader")
    boot_id = cluster.get(item)["status"]["nodeInfo"]["bootID"]
    _annotate(cluster, item, boot_id)
    echo(f"{item.text} is rebooting and will be uncordoned when it is Ready")
    try:
        request_host_action(cluster, item.name, "reboot", boot_id=boot_id)
    except OutcomeUnknown:
        pass  # the host may have gone down before responding
    except Orchestr8Error as error:
        _annotate(cluster, item, None)
        hint = f"reboot it manually, then run: orchestr8 uncordon {item.name}"
        raise Failure(f"node {item.name} is drained but failed to reboot: {error.message}", hint) from error

    def pending() -> str:
        node = cluster.get(item)
        if node["status"]["nodeInfo"]["bootID"] == boot_id:
            return f"{item.name} has not rebooted yet"
        if REBOOTS_FROM in (node["metadata"].get("annotations") or {}):
            return f"{item.name} has rebooted but is not Ready"
        return "" if master is None else master_wait_reason(cluster, master["name"], must_vote=False)

    wait_while(pending, timeout_seconds, "the node will be uncordoned when it is Ready: orchestr8 status")


def master_wait_reason(cluster: Cluster, name: str, *, must_vote: bool) -> str:
    """Describe why the master is not ready yet, or return ""."""
    master = next((each for each in list_masters(cluster) if each["name"] == name), None)
    if master is None or not master["connected"]:
        return f"master {name} is not connected"
    return f"master {name} is catching up" if must_vote and master["role"] == "learner" else ""


def wait_while(pending: Callable[[], str], timeout_seconds: float, hint: str) -> None:
    """Poll ``pending`` and show its result until it returns "", tolerating unreachable masters. Raises Failure."""
    deadline = time.monotonic() + timeout_seconds
    with output.ProgressLine() as progress:
        while True:
            try:
                reason = pending()
            except (Unavailable, DeadlineExceeded):
                reason = "no master is reachable"
            if not reason:
                return
            if time.monotonic() >= deadline:
                raise Failure(f"timed out after {output.format_duration(timeout_seconds)}: {reason}", hint, TIMED_OUT)
            progress.update(reason)
            time.sleep(_POLL_SECONDS)


def _annotate(cluster: Cluster, item: ResourceRef, boot_id: str | None) -> None:
    change = {"metadata": {"annotations": {REBOOTS_FROM: boot_id}}}
    cluster.api.request("PATCH", cluster.path(item), change, content_type=MERGE)
