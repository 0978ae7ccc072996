"""How a Service is marked as waiting for a pod, so that the proxies hold its requests.

The endpoints controller annotates the Service's EndpointSlices with the time at which the hold began. Nodes only
compare it, and count the duration on their own clocks. Two more annotations extend the hold to the sites that depend
on the Service. Another one marks the Services of an application that may sleep.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import NamedTuple

from orchestr8.api.network.service import SERVICE_NAME, Endpoint, EndpointSlice

HELD_SINCE = "orchestr8.io/requests-held-since"
SITES_HELD = "orchestr8.io/sites-held"  # "true", or the time by which a pod must be scheduled for the hold to continue
DEPENDENTS = "orchestr8.io/dependent-services"  # separated by commas; without it, SITES_HELD covers the namespace
SLEEP = "orchestr8.io/sleep"
WATCHED, DORMANT = "awake", "asleep"  # its values: nodes report the Service's use, and also hold it without a limit
HOLD_MARKS = (HELD_SINCE, SITES_HELD, DEPENDENTS, SLEEP)
HOLDS_SITES = "orchestr8.io/holds-sites"  # on a Service: "true" if every site depends on it, "false" if none does
HOLD_SECONDS_MAX = 60  # as in hold.lua
CONFIRM_SECONDS_MAX = 10.0  # how long a pod's stop may wait for the proxies
UNSCHEDULED_SECONDS_MAX = 10.0  # after this, the pod that sites are waiting for is assumed to fit on no node
BACKLOG_SECONDS = 4.0  # for the held requests to be sent, before the next hold would stop them again

ServiceName = tuple[str, str]  # namespace, name


class Hold(NamedTuple):
    """A hold of these ``services``, or of their whole namespace if there are none."""

    since: str
    services: tuple[str, ...]

    def covers(self, service: str) -> bool:
        return not self.services or service in self.services


def service_name(part: EndpointSlice) -> ServiceName:
    return part.metadata.namespace, part.metadata.labels.get(SERVICE_NAME, "")


def held_services(slices: Iterable[EndpointSlice]) -> dict[ServiceName, str]:
    """Return the start of the hold of each marked Service."""
    return {service_name(part): since for part in slices if (since := part.metadata.annotations.get(HELD_SINCE))}


def sleep_marks(slices: Iterable[EndpointSlice]) -> dict[ServiceName, str]:
    """Return the value of SLEEP for each marked Service. A leader of 0.3.0 starts the pods, but leaves the mark."""
    marks: dict[ServiceName, str] = {}
    for part in (each for each in slices if SLEEP in each.metadata.annotations):
        is_dormant = part.metadata.annotations[SLEEP] == DORMANT and not any(map(can_serve, part.endpoints))
        marks[service_name(part)] = DORMANT if is_dormant and marks.get(service_name(part)) != WATCHED else WATCHED
    return marks


def can_serve(endpoint: Endpoint) -> bool:
    """Unlike ``is_ready``, this is false for a starting pod of a Service that publishes those too."""
    return bool(endpoint.conditions.serving) and not endpoint.conditions.terminating


def dependent_holds(slices: Iterable[EndpointSlice]) -> dict[ServiceName, Hold]:
    """Return the hold of the Services that are waiting for each marked Service."""
    return {
        service_name(part): Hold(since, tuple(filter(None, marks.get(DEPENDENTS, "").split(","))))
        for part in slices
        if SITES_HELD in (marks := part.metadata.annotations) and (since := marks.get(HELD_SINCE))
    }


def waiting_since(slices: Iterable[EndpointSlice], service: str) -> str:
    """Return the start of the latest hold in which the Service waits for another one of these slices, or ""."""
    return max((each.since for each in dependent_holds(slices).values() if each.covers(service)), default="")
