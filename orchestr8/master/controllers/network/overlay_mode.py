"""Select the cluster-wide overlay network mode, and publish it in ``ClusterSettings.status.network``. Pure.

A new cluster starts with WireGuard, and only an operator's change to the settings disables it. A node that joins
without WireGuard gets no pods. If the first node lacks it, that node runs pods alone, since it has no traffic to
encrypt. With ``auto``, an unencrypted cluster switches to WireGuard once every node supports it. The controller also
creates the ClusterSettings if they are missing, so that operators always have an object to edit.

If NAT separates some nodes, the status also lists their sites and names the node that relays between them.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence

import msgspec

from orchestr8.api.cluster.network_settings import DIRECT, WIREGUARD, NetworkSettings, NetworkStatus, NodeSite
from orchestr8.api.cluster.node import Node
from orchestr8.api.cluster.settings import NAME, ClusterSettings, ClusterSettingsStatus
from orchestr8.api.meta import ObjectMeta
from orchestr8.api.network import sites
from orchestr8.master.controllers import Moment
from orchestr8.store.command import Key
from orchestr8.store.plan import Create, Plan, UpdateStatus
from orchestr8.store.view import Change, View

_KEY = Key("ClusterSettings", "", NAME)
_LISTED_MAX = 5  # maximum number of nodes named in a message


def decide(view: View, key: Key, now: Moment) -> Plan:
    """Reconcile the overlay mode; ``key`` is constant."""
    settings = view.get(ClusterSettings, "", NAME)
    nodes = view.list(Node)
    if settings is None:
        return Plan((Create(with_status(ClusterSettings(metadata=ObjectMeta(name=NAME)), nodes)),))
    decided = network_status(settings.spec.network, settings.status.network, nodes)
    if decided == settings.status.network:
        return Plan(())
    status = msgspec.structs.replace(settings.status, network=decided)
    return Plan((UpdateStatus(msgspec.structs.replace(settings, status=status)),))


def affected(change: Change, view: View) -> Iterator[Key]:
    if change.key.kind == ClusterSettings.__name__ or _relevant_fields(change.before) != _relevant_fields(change.after):
        yield _KEY


def all_keys(view: View) -> Iterable[Key]:
    return (_KEY,)


def with_status(settings: ClusterSettings, nodes: Sequence[Node]) -> ClusterSettings:
    """Return the settings with their status brought up to date."""
    network = network_status(settings.spec.network, settings.status.network, nodes)
    return msgspec.structs.replace(settings, status=ClusterSettingsStatus(network=network))


def network_status(desired: NetworkSettings, before: NetworkStatus, nodes: Sequence[Node]) -> NetworkStatus:
    """Return the network status that results from the ``desired`` settings on these nodes.

    ``before`` is the previous status. A cluster that was encrypted stays encrypted.
    """
    located = sites.node_sites(nodes)
    relay = _choose_relay(located, nodes, before.relay)
    return msgspec.structs.replace(_choose_mode(desired, before, nodes), sites=located, relay=relay)


def _choose_relay(located: Sequence[NodeSite], nodes: Sequence[Node], current: str | None) -> str | None:
    """Return the working public node that the most nodes reach. On a tie the current relay stays."""
    public = {each.node for each in located if each.public_address}

    def rank(node: Node) -> tuple[bool, int, bool, str]:
        name, overlay = node.metadata.name, node.status.overlay
        works = node.is_ready and overlay is not None and overlay.wireguard
        complaints = sum(name in sites.silent_peers(each) for each in nodes if each.metadata.name not in public)
        return not works, complaints, name != current, name

    best = min((node for node in nodes if node.metadata.name in public), key=rank, default=None)
    return best.metadata.name if best is not None else None


def _choose_mode(desired: NetworkSettings, before: NetworkStatus, nodes: Sequence[Node]) -> NetworkStatus:
    overlay, encrypt = desired.overlay or "auto", desired.encrypt or "preferred"
    lacking = _nodes_without_wireguard(nodes)
    if overlay in ("vxlan", "routes"):
        return _unencrypted(overlay, "OverlayChosen", f"spec.network.overlay is {overlay}, which does not encrypt")
    if overlay == WIREGUARD or encrypt == "required":
        reason = "EncryptionRequired" if encrypt == "required" else "OverlayChosen"
        return _encrypted(reason, lacking)
    if encrypt == "none":
        return _unencrypted(DIRECT, "EncryptionSwitchedOff", "spec.network.encrypt is none")
    if before.mode in (None, WIREGUARD) or (nodes and not lacking):
        if only_node := _choose_only_node(nodes, before.only_node):
            message = f"only {only_node} runs pods, because it has no WireGuard and so cannot reach other nodes"
            return NetworkStatus(
                mode=WIREGUARD, encrypted=True, reason="FirstNodeLacksWireGuard", message=message, only_node=only_node
            )
        return _encrypted("EncryptedByDefault", lacking)
    message = f"not every node has WireGuard: {_format_list(lacking)}" if lacking else "there are no nodes yet"
    return _unencrypted(DIRECT, "WireGuardMissing", message)


def _choose_only_node(nodes: Sequence[Node], current: str | None) -> str | None:
    """Return the node that runs pods without WireGuard. It stays chosen, so that a join never stops its pods."""
    reported = [(node.metadata, node.status.overlay.wireguard) for node in nodes if node.status.overlay]
    lacking = {meta.name: str(meta.creation_timestamp) for meta, has_wireguard in reported if not has_wireguard}
    if current in lacking:
        return current
    return min(sorted(lacking), key=lacking.__getitem__, default=None) if len(lacking) == len(reported) else None


def _encrypted(reason: str, lacking: Sequence[str]) -> NetworkStatus:
    message = (
        f"these nodes cannot join the encrypted network and run no pods until they can: {_format_list(lacking)}"
        if lacking
        else None
    )
    return NetworkStatus(mode=WIREGUARD, encrypted=True, reason=reason, message=message)


def _unencrypted(mode: str, reason: str, message: str) -> NetworkStatus:
    return NetworkStatus(mode=mode, encrypted=False, reason=reason, message=message)


def _nodes_without_wireguard(nodes: Sequence[Node]) -> tuple[str, ...]:
    lacking = []
    for node in sorted(nodes, key=lambda node: node.metadata.name):
        overlay = node.status.overlay
        if overlay is None or not overlay.wireguard:
            reason = "WireGuard support not reported" if overlay is None else overlay.problem or "no WireGuard"
            lacking.append(f"{node.metadata.name} ({reason})")
    return tuple(lacking)


def _relevant_fields(side: object) -> object:
    node = getattr(side, "obj", None)
    if not isinstance(node, Node):
        return None
    meta, overlay = node.metadata, node.status.overlay
    location = (meta.labels.get(sites.SITE_LABEL), meta.annotations.get(sites.NAT_ANNOTATION), node.status.addresses)
    return location, node.is_ready, overlay and (overlay.wireguard, overlay.problem, overlay.silent_peers)


def _format_list(items: Sequence[str]) -> str:
    more = f" and {len(items) - _LISTED_MAX} more" if len(items) > _LISTED_MAX else ""
    return ", ".join(items[:_LISTED_MAX]) + more
