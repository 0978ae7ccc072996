"""The ``api`` section of ClusterSettings: the names and the floating address of the API, dashboard and Ingress."""

from __future__ import annotations

from datetime import UTC, datetime
from typing import Annotated

from orchestr8.api.cluster.node import Node
from orchestr8.api.fields import ApiStruct, Int64, Time, about
from orchestr8.api.network.load_balancer import EXCLUDED_LABEL
from orchestr8.api.validation import syntax
from orchestr8.api.validation.field_errors import FieldErrors
from orchestr8.api.validation.metadata import check_labels
from orchestr8.util.addresses import is_routable_unicast, parse_address

NAMES_MAX = 32
MOVING, CLOSING, IDLE = "Moving", "Closing", "Idle"
CLOSING_SECONDS = 30.0  # how long a planned stop waits for open requests; longer than the proxy holds one
NO_ANNOUNCER = (
    "it needs a ready worker that runs a current version, has an address of the same IP family, matches"
    " spec.api.nodeSelector and is not excluded from load balancers; if several sites use the same range, the"
    " selector must choose one"
)


class ApiSettings(ApiStruct, frozen=True, kw_only=True):
    """ApiSettings describes how clients reach the API and the dashboard without choosing a master."""

    address: Annotated[str, about("Unused IP address on the nodes' network, announced by one node at a time.")] = ""
    names: Annotated[tuple[str, ...], about("Extra DNS names and IP addresses for the masters' certificates.")] = ()
    node_selector: Annotated[
        dict[str, str], about("Labels of the nodes that may announce the address. Defaults to all nodes.")
    ] = {}

    @property
    def hosts(self) -> tuple[str, ...]:
        """Return the names followed by the floating address. Every master's certificate includes them."""
        return tuple(dict.fromkeys(filter(None, (*self.names, self.address))))


class PreviousAnnouncer(ApiStruct, frozen=True, kw_only=True):
    """A PreviousAnnouncer is a node that has given up the floating address and still receives its own connections."""

    node: Annotated[str, about("Name of the node.")] = ""
    since: Annotated[Time, about("Time at which the address left the node.")] = datetime.fromtimestamp(0, UTC)
    phase: Annotated[
        str, about("Moving while clients still connect to it, Closing while its requests finish, and then Idle.")
    ] = ""


class ApiStatus(ApiStruct, frozen=True, kw_only=True):
    """ApiStatus describes where the floating address is."""

    node: Annotated[str, about("Node that announces the address and forwards its connections to a master.")] = ""
    previous: Annotated[tuple[PreviousAnnouncer, ...], about("Nodes that had the address recently, newest first.")] = ()
    proxy_generation: Annotated[
        Int64, about("Increases to make the Ingress proxies close their keep-alive connections after a move.")
    ] = 0

    def find_previous(self, node: str) -> PreviousAnnouncer | None:
        return next((each for each in self.previous if each.node == node), None)

    def accepts_connections(self, node: str) -> bool:
        """Return whether the node has the address, or has not yet finished handing it over."""
        return node == self.node or any(each.node == node and each.phase != IDLE for each in self.previous)


def can_announce(node: Node, settings: ApiSettings) -> bool:
    """Return whether the node may announce the floating address while it is healthy."""
    return (
        bool(settings.address)
        and EXCLUDED_LABEL not in node.metadata.labels
        and settings.node_selector.items() <= node.metadata.labels.items()
        and any((":" in each) == (":" in settings.address) for each in node.internal_addresses)
    )


def check_api(errors: FieldErrors, settings: ApiSettings) -> None:
    if settings.address and (problem := _address_problem(settings.address)):
        errors.invalid("spec.api.address", settings.address, problem)
    check_labels(errors, settings.node_selector, "spec.api.nodeSelector")
    if len(settings.names) > NAMES_MAX:
        errors.invalid("spec.api.names", len(settings.names), f"must have at most {NAMES_MAX} items")
        return
    for index, name in enumerate(settings.names):
        if problem := _name_problem(name):
            errors.invalid(f"spec.api.names[{index}]", name, problem)
        elif name in settings.names[:index]:
            errors.duplicate(f"spec.api.names[{index}]", name)


def _address_problem(text: str) -> str:
    try:
        address = parse_address(text)
    except ValueError:
        return "must be an IP address without a port or prefix length, such as 192.0.2.10"
    if not is_routable_unicast(address) or address.is_reserved or getattr(address, "ipv4_mapped", None):
        return "must be an address that other hosts can connect to, not a loopback, link-local or multicast address"
    return "" if str(address) == text else f"must be written as {address}"


def _name_problem(text: str) -> str:
    try:
        address = parse_address(text)
    except ValueError:
        labels = text.split(".")
        # A numeric last label is a mistyped IP address.
        if syntax.subdomain(text) or any(map(syntax.label, labels)) or labels[-1].isdigit():
            return "must be an IP address or a lower-case DNS name such as k8s.example.org, without a scheme or port"
        return ""
    if address.is_unspecified or address.is_multicast:
        return "must be an address that clients can connect to"
    return "" if str(address) == text else f"must be written as {address}"
