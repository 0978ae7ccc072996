"""Decide whether the owner of a host lets another namespace use it, and explain a refusal."""

from __future__ import annotations

from collections.abc import Sequence
from functools import cached_property
from shlex import quote

from orchestr8.master.policy.host_names.approvals import is_approved, namespace_uid
from orchestr8.master.policy.host_names.claims import LISTENER_KINDS, SHARE_HOSTS, Claim, ClaimedPath
from orchestr8.master.policy.host_names.records import HostRecord
from orchestr8.store.view import View


class Sharing:
    """The terms on which the owner in ``record`` shares ``host``. ``claims`` are those of all namespaces."""

    def __init__(self, view: View, host: str, record: HostRecord, claims: Sequence[Claim]) -> None:
        self._view, self._shared = view, record.shared
        self.host, self.owner = host, record.namespace
        self.own_claims = [each for each in claims if each.namespace == record.namespace]

    @cached_property
    def listed(self) -> frozenset[str]:
        """Return the namespaces in the owner's annotations, possibly with *."""
        return frozenset(name for each in self.own_claims for name in each.shared_with or ())

    @cached_property
    def _auth_namespaces(self) -> frozenset[str]:
        return frozenset(each.auth_namespace for each in self.own_claims)

    @cached_property
    def _gateways(self) -> frozenset[str]:
        return frozenset(each.gateway for each in self.own_claims if each.gateway)

    @property
    def is_revoked(self) -> bool:
        """Return whether an empty annotation ends the recorded sharing."""
        return any(each.shared_with == [] for each in self.own_claims)

    @property
    def serves_root(self) -> bool:
        return any(each.serves_root and not each.is_auxiliary for each in self.own_claims)

    def lists(self, namespace: str) -> bool:
        return namespace == self.owner or namespace in self.listed or "*" in self.listed

    def has_recorded(self, namespace: str, path: ClaimedPath) -> bool:
        return bool(self._shared) and path.digest(namespace_uid(self._view, namespace)) in self._shared

    def has_approved(self, claim: Claim, path: ClaimedPath) -> bool:
        return is_approved(self._view, claim.obj, path, self.owner)

    def is_own_gateway(self, claim: Claim) -> bool:
        """Return whether the claim is a listener of the Gateway to which the owner has attached the host."""
        is_listener = claim.obj.kind in LISTENER_KINDS and claim.gateway.startswith(f"{claim.namespace}/")
        return is_listener and claim.gateway in self._gateways

    def refused_paths(self, claim: Claim) -> tuple[ClaimedPath, ...]:
        """Return the paths that may not be served. The claim is for the host, or for a name below this wildcard."""
        if self.lists(claim.namespace) or (self.owner, self.host) in claim.admitted_by or self.is_own_gateway(claim):
            return ()
        is_auth_service = claim.host == self.host and claim.namespace in self._auth_namespaces
        return tuple(
            each
            for each in claim.paths
            if not (is_auth_service and each.is_login)
            and not self.has_recorded(claim.namespace, each)
            and not self.has_approved(claim, each)
        )

    def explain(self, claim: Claim, paths: Sequence[ClaimedPath]) -> str:
        first = paths[0].path if claim.is_ingress else ""
        more = f" and {len(paths) - 1} more" if len(paths) > 1 else ""
        held = "the host" if claim.host == self.host else self.host
        obj = self.own_claims[0].obj
        names = ",".join(dict.fromkeys((*(self.own_claims[0].shared_with or ()), claim.namespace)))
        return (
            f"{claim.host or 'any host'}{first[:100]}{more} is not served, because {held} belongs to namespace "
            f"{self.owner}: choose another host, or ask that namespace to run `orchestr8 annotate --overwrite "
            f"{quote(obj.kind.lower())} {quote(obj.metadata.name)} -n {quote(self.owner)} {SHARE_HOSTS}={quote(names)}`"
        )
