"""Wait for the rollout of a workload, of its followers, or of an edited Application."""

from __future__ import annotations

import contextlib
from shlex import quote

from orchestr8.api import operation
from orchestr8.applications.followers import FOLLOWER_KINDS, FOLLOWS, is_up_to_date
from orchestr8.cli.objects.operations.releases import print_release
from orchestr8.cli.objects.workloads.applications import read_application
from orchestr8.cli.objects.workloads.rollouts import PodProblemFinder, rollout_progress, with_problem
from orchestr8.cli.output import printing
from orchestr8.cli.output.failures import FAILED, TIMED_OUT, Failure
from orchestr8.cli.output.wrapping import echo
from orchestr8.cli.transport.cluster import Cluster, ResourceRef
from orchestr8.errors import Forbidden, NotFound
from orchestr8.util.retries import poll_pause
from orchestr8.util.terminal_text import sanitized

_POLL_SECONDS = 0.2
_SITE_SECONDS, _SITE_POLL_SECONDS = 60.0, 1.0


def wait_rolled_out(cluster: Cluster, item: ResourceRef, namespace: str, wait_seconds: float) -> None:
    """Wait until the rollout is complete. Raises Failure with the reason why its pods are not running.

    A persistent problem ends the wait early.
    """
    deadline = (started := cluster.clock.monotonic_seconds()) + wait_seconds
    finder = PodProblemFinder(cluster)
    with printing.ProgressLine() as progress:
        while True:
            workload = cluster.api.get(item.resource.path(namespace, item.name))
            try:
                done, text = rollout_progress(workload)
            except Failure as failure:
                finder.check(workload, force=True)
                raise with_problem(failure, finder.problem) from failure
            if done:
                break
            timed_out = cluster.clock.monotonic_seconds() >= deadline
            finder.check(workload, force=timed_out)
            if timed_out or finder.is_persistent:
                hint = f"for details: orchestr8 describe {quote(item.text)} -n {namespace}"
                raise with_problem(Failure(text, hint, TIMED_OUT if timed_out else FAILED), finder.problem)
            progress.update(text, finder.delay)
            cluster.clock.sleep(poll_pause(cluster.clock.monotonic_seconds() - started, _POLL_SECONDS))
    echo(text)


def wait_for_followers(cluster: Cluster, item: ResourceRef, wait_seconds: float) -> None:
    """Wait until the workers and cron jobs made with --from have the Deployment's version. Raises Failure."""
    deadline, followers = cluster.clock.monotonic_seconds() + wait_seconds, list[ResourceRef]()
    for resource in (cluster.find(kind.lower()) for kind in FOLLOWER_KINDS):
        with contextlib.suppress(Forbidden):
            found = cluster.list(resource, item.namespace, labelSelector=f"{FOLLOWS}={item.name}")
            followers += [ResourceRef(resource, each["metadata"]["name"], item.namespace) for each in found]
    for follower in followers:
        while not is_up_to_date(live := cluster.get(follower), cluster.get(item)):
            if cluster.clock.monotonic_seconds() >= deadline:
                raise Failure(f"{follower.text} has not followed {item.text} yet", "orchestr8 status", TIMED_OUT)
            cluster.clock.sleep(_POLL_SECONDS)
        if follower.resource.kind == "Deployment" and not live["spec"].get("paused"):
            wait_rolled_out(cluster, follower, item.namespace, deadline - cluster.clock.monotonic_seconds())


def wait_for_site(cluster: Cluster, item: ResourceRef, deadline: float) -> None:
    """Wait until the workload's sites answer, as a server may open its port before it has loaded. Raises Failure."""
    path = f"/orchestr8/v1/site-checks/{item.namespace}/{item.resource.plural}/{item.name}"
    patient_until = cluster.clock.monotonic_seconds() + _SITE_SECONDS
    try:
        with printing.ProgressLine() as progress:
            while failures := sanitized(", and ".join(cluster.api.get(path)["failures"])):
                if (now := cluster.clock.monotonic_seconds()) >= min(deadline, patient_until):
                    hint = f"orchestr8 why {quote(item.text)} -n {item.namespace}"
                    code = TIMED_OUT if now >= deadline else FAILED
                    raise Failure(f"{item.text} stays rolled back, but {failures}", hint, code)
                progress.update("waiting for the site", failures)
                cluster.clock.sleep(_SITE_POLL_SECONDS)
    except (Forbidden, NotFound) as error:  # an older master lacks the route
        printing.print_warnings([f"the sites of {item.text} were not checked: {error.message}"])


def wait_for_application(cluster: Cluster, item: ResourceRef, generation: int, wait_seconds: float) -> None:
    """Wait for a running release or that of the spec's ``generation``, and then for the workloads. Raises Failure."""
    deadline, followed = cluster.clock.monotonic_seconds() + wait_seconds, None
    with printing.ProgressLine() as progress:
        while True:
            app = read_application(cluster, item)
            release, is_observed = app.status.current_release, app.status.observed_generation >= generation
            is_running = release is not None and release.phase not in operation.FINAL_PHASES
            if release and is_observed and (release.generation == generation > 0 or (is_running and not followed)):
                followed = release
            if is_observed and not is_running:
                break
            if cluster.clock.monotonic_seconds() >= deadline:
                hint = f"orchestr8 rollout follow {app.argument}"
                raise Failure(f"timed out waiting for the release of app/{app.name}", hint, TIMED_OUT)
            progress.update(f"waiting for the release of app/{app.name}", app.status.message)
            cluster.clock.sleep(_POLL_SECONDS)
    if followed and release and release.generation == generation > 0 and release.phase != operation.SUCCEEDED:
        retry = (
            f"""orchestr8 patch {app.argument} --type merge -p '{{"spec":{{"attempt":{app.spec.attempt + 1:d}}}}}'"""
        )
        echo(f"Applying the same spec again only repeats this result. To try again: {retry}", err=True)
    if followed and followed.operation:
        cluster.namespace = app.namespace
        with contextlib.suppress(NotFound):  # operations are deleted after two days
            print_release(cluster, followed.operation)
    if release and followed and release.operation == followed.operation and release.phase != operation.SUCCEEDED:
        raise Failure(sanitized(f"app/{app.name} was not released: {release.message}"))
    for each in app.workloads(cluster):
        wait_rolled_out(cluster, each, each.namespace, deadline - cluster.clock.monotonic_seconds())
