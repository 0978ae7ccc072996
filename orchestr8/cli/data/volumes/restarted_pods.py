"""Wait until the pods that a restore or move has restarted accept requests again."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from shlex import quote

import click

from orchestr8 import limits
from orchestr8.api.machinery.conditions import document_is_ready
from orchestr8.cli.data.volumes.common import claim_path
from orchestr8.cli.objects.operations.progress import run_with_progress
from orchestr8.cli.objects.workloads.rollouts import Document, PodProblemFinder, with_problem
from orchestr8.cli.output import printing
from orchestr8.cli.output.failures import FAILED, TIMED_OUT, Failure
from orchestr8.cli.output.wrapping import echo
from orchestr8.cli.transport.cluster import Cluster, duration_seconds
from orchestr8.errors import Forbidden, Orchestr8Error
from orchestr8.util.terminal_text import sanitized

_POLL_SECONDS = 0.2
_LACKS_DATA = ("VolumeNodeDown", "VolumeDataMissing", "VolumeWaiting", "VolumeRestorePending")
timeout_option = click.option(
    "--timeout",
    "wait_seconds",
    default="5m",
    show_default=True,
    metavar="TIME",
    callback=lambda _, __, text: duration_seconds(text),
    help="How long to wait for the restarted pods, or 0.",
)


@contextmanager
def waiting_for_pods(cluster: Cluster, claim: str, wait_seconds: float) -> Iterator[None]:
    """After the block, wait for the claim's pods. Raises Failure if they were ready before, and no longer are.

    Otherwise the command only warns. It does not wait for a pod that lacks the data of another claim.
    """
    claim = claim.rpartition("/")[2]
    before = _pods_using(cluster, claim) if wait_seconds else []
    yield
    if before and (failure := _wait_until_ready(cluster, claim, wait_seconds)):
        if all(map(document_is_ready, before)):
            raise failure
        printing.print_warnings([f"{failure.message}\n  next: {failure.hint}"])


def _wait_until_ready(cluster: Cluster, claim: str, wait_seconds: float) -> Failure | None:
    deadline, finder = cluster.clock.monotonic_seconds() + wait_seconds, PodProblemFinder(cluster)
    own = f"claim {claim}:"
    with printing.ProgressLine() as progress:
        while not (pods := _pods_using(cluster, claim)) or not all(map(document_is_ready, pods)):
            timed_out = cluster.clock.monotonic_seconds() >= deadline
            if waiting := [each for each in pods if not document_is_ready(each)]:
                finder.check(waiting[0], force=timed_out)
            if (
                (problem := finder.problem)
                and problem["reason"] in _LACKS_DATA
                and not problem["cause"].startswith(own)
            ):
                echo(sanitized(f"note: its pods also need {problem['cause']}\n  next: {problem['remedy']}"), err=True)
                return None
            if timed_out or finder.is_persistent:
                message = f"the data of {claim} is in place, but its pods are not ready"
                subject = waiting[0]["metadata"]["name"] if waiting else f"pvc/{claim}"
                hint = f"orchestr8 why {quote(subject)} -n {cluster.namespace}"
                failure = Failure(message, hint, TIMED_OUT if timed_out else FAILED)
                return with_problem(failure, finder.problem)
            progress.update(f"waiting for the pods of {claim}")
            cluster.clock.sleep(_POLL_SECONDS)
    try:
        run_with_progress(cluster, claim_path(cluster, claim, "await-rules"), None, "")
    except (Failure, Orchestr8Error):  # the nodes could not be asked, so allow them the longest time
        cluster.clock.sleep(limits.RULES_SILENCE_SECONDS)
    return None


def _pods_using(cluster: Cluster, claim: str) -> list[Document]:
    """Return the claim's pods that a workload keeps running, or none if the user may not list them."""
    try:
        pods = list(cluster.list(cluster.find("pods"), cluster.namespace))
    except Forbidden:
        return []
    return [
        pod
        for pod in pods
        if any(
            each.get("persistentVolumeClaim", {}).get("claimName") == claim for each in pod["spec"].get("volumes", ())
        )
        and any(each.get("controller") for each in pod["metadata"].get("ownerReferences", ()))
        and pod["spec"].get("restartPolicy") == "Always"
        and "deletionTimestamp" not in pod["metadata"]
        and pod.get("status", {}).get("phase") not in ("Succeeded", "Failed")
    ]
