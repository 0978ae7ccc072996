"""Compute how far a node may grow each thin volume without the masters. Pure.

Under a quota, the growing claims share what remains of it, so their limits together never exceed it. A claim that uses
its share is counted at a larger size (volume_growth.py), and then gets a share of the new remainder.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Collection, Iterator, Mapping, Sequence

from orchestr8.api.cluster.limit_range import CLAIM, LimitRange
from orchestr8.api.cluster.node import Node
from orchestr8.api.cluster.resource_quota import ResourceQuota
from orchestr8.api.machinery import quantity
from orchestr8.api.storage import growth
from orchestr8.api.storage.claim import PersistentVolumeClaim
from orchestr8.api.storage.layout import layout_of
from orchestr8.api.storage.replication import read_replication
from orchestr8.api.storage.volume import PersistentVolume, StorageClass, class_of
from orchestr8.api.well_known import AUTO_GROW_LIMIT
from orchestr8.limits import MIB
from orchestr8.master.policy.namespace_limits.quota_usage import usage_of
from orchestr8.master.volume_rules import matching as rules
from orchestr8.master.volume_rules import space as volume_space
from orchestr8.store.view import View

_NANOS = 10**9


def with_size_limits(
    view: View, claims: Collection[PersistentVolumeClaim], volumes: Collection[PersistentVolume]
) -> Iterator[PersistentVolume]:
    """Yield the claims' volumes, each with the limit that it should have, or without one."""
    by_name, nodes = {(each.metadata.namespace, each.metadata.name): each for each in claims}, view.list(Node)
    shares = _quota_shares(view, claims)
    for volume in volumes:
        reference = volume.spec.claim_ref
        claim = by_name.get((reference.namespace or "", reference.name or "")) if reference else None
        if claim is None or not rules.is_reserved_for(volume, claim):
            continue
        if not growth.grows(claim) or read_replication(volume) is not None:
            yield growth.with_size_limit(volume, None)
        elif (node := rules.node_holding(volume, nodes)) is not None:
            is_thin = volume_space.is_thin(layout_of(volume), node.status.declared_features)
            yield growth.with_size_limit(volume, _limit_bytes(view, claim, node, shares) if is_thin else None)


def _limit_bytes(view: View, claim: PersistentVolumeClaim, node: Node, shares: Mapping[str, Sequence[int]]) -> int:
    meta, storage_class = claim.metadata, view.get(StorageClass, "", class_of(claim) or "")
    if storage_class is None or not storage_class.allow_volume_expansion:
        return rules.requested_bytes(claim)
    items = (item for each in view.list(LimitRange, meta.namespace) for item in each.spec.limits if item.type == CLAIM)
    stated = filter(None, (meta.annotations.get(AUTO_GROW_LIMIT), *(item.max.get("storage") for item in items)))
    limits = (
        rules.disk_bytes(node),
        *(quantity.memory_bytes(each) if quantity.is_valid(each) else 0 for each in stated),
        *(growth.allocated_bytes(claim) + each for each in shares.get(meta.uid, ())),
    )
    return max(min(limits), rules.requested_bytes(claim))


def _quota_shares(view: View, claims: Collection[PersistentVolumeClaim]) -> Mapping[str, Sequence[int]]:
    """Return what each growing claim, by uid, may take of each amount of storage that a quota limits."""
    shares, by_namespace = defaultdict[str, list[int]](list), defaultdict[str, list[PersistentVolumeClaim]](list)
    for claim in claims:
        by_namespace[claim.metadata.namespace].append(claim)
    for namespace, neighbours in by_namespace.items():
        for quota in view.list(ResourceQuota, namespace):
            usages = [(claim, usage_of(view, quota, claim)) for claim in neighbours]
            for name in (name for name in quota.spec.hard if name.endswith("requests.storage")):
                left = quantity.nanos(quota.spec.hard[name]) - sum(usage.get(name, 0) for _, usage in usages)
                growing = [claim for claim, usage in usages if name in usage and growth.grows(claim)]
                for claim in growing:
                    shares[claim.metadata.uid].append(_share_bytes(max(left, 0) // _NANOS, len(growing)))
    return shares


def _share_bytes(left_bytes: int, claims: int) -> int:
    """Several claims each get a power of two, so that the growth of one seldom rewrites the limits of the others."""
    if claims == 1:
        return left_bytes
    return (1 << (left_bytes // claims).bit_length() >> 1) // MIB * MIB
