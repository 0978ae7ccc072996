"""How a Service is marked as waiting for a pod, so that the proxies hold its requests.

The endpoints controller annotates the Service's EndpointSlices with the time at which the hold began. Nodes only
compare it, and count the duration on their own clocks. A second annotation extends the hold to the whole namespace.
"""

from __future__ import annotations

from collections.abc import Iterable

from orchestr8.api.network.service import SERVICE_NAME, EndpointSlice

HELD_SINCE = "orchestr8.io/requests-held-since"
SITES_HELD = "orchestr8.io/sites-held"  # "true", or the time by which a pod must be scheduled for the hold to continue
HOLD_MARKS = (HELD_SINCE, SITES_HELD)
HOLDS_SITES = "orchestr8.io/holds-sites"  # on a Service: "false" declares that no site depends on it
HOLD_SECONDS_MAX = 60  # as in hold.lua
CONFIRM_SECONDS_MAX = 10.0  # how long a pod's stop may wait for the proxies
UNSCHEDULED_SECONDS_MAX = 10.0  # after this, the pod that sites are waiting for is assumed to fit on no node
BACKLOG_SECONDS = 4.0  # for the held requests to be sent, before the next hold would stop them again

ServiceName = tuple[str, str]  # namespace, name


def service_name(part: EndpointSlice) -> ServiceName:
    return part.metadata.namespace, part.metadata.labels.get(SERVICE_NAME, "")


def held_services(slices: Iterable[EndpointSlice]) -> dict[ServiceName, str]:
    """Return the start of the hold of each marked Service."""
    return {service_name(part): since for part in slices if (since := part.metadata.annotations.get(HELD_SINCE))}


def held_namespaces(slices: Iterable[EndpointSlice]) -> dict[str, str]:
    """Return the start of the latest hold of each namespace whose sites are waiting for another Service."""
    marks = held_services(part for part in slices if SITES_HELD in part.metadata.annotations)
    return dict(sorted((namespace, since) for (namespace, _), since in marks.items()))
