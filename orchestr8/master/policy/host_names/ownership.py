"""Compute the owner of each host from the stored records and the current claims.

A recorded owner keeps a host while any of its objects names it. A host without an owner goes to the claim with the
lowest revision, which unlike a creation time cannot precede the write that named the host. Until the first records
exist, the rules of earlier releases apply once more: the oldest object wins, and existing paths are shared.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator, Sequence
from functools import cached_property
from itertools import islice

import msgspec

from orchestr8.master.policy.host_names import records
from orchestr8.master.policy.host_names.approvals import namespace_uid
from orchestr8.master.policy.host_names.claims import DEFAULT_BACKEND, LISTENER_KINDS, Claim, ClaimedPath, wider_hosts
from orchestr8.master.policy.host_names.records import HostRecord
from orchestr8.master.policy.host_names.sharing import Sharing
from orchestr8.store.view import View

WIDER_RULES = "WiderRules"  # like DEFAULT_BACKEND, a way to receive the requests that a host's own rules leave
_GUEST = "Guest"  # recorded for each namespace that shares the host, and may therefore inherit it
_FORMER_OWNER = "<"  # the first character of the entry of an owner that may take the host back from such an heir


class Refusal(msgspec.Struct, frozen=True):
    paths: tuple[ClaimedPath, ...]
    message: str


class Ownership:
    """The owners of all hosts. ``records`` is what should be stored, and ``refusals`` what must not be served."""

    def __init__(self, view: View, claims: Iterable[Claim]) -> None:
        self._view, self._stored = view, records.read_records(view)
        self._is_adopting = not records.has_started(view)
        self._claims: dict[str, list[Claim]] = defaultdict(list)
        for claim in claims:
            self._claims[claim.host].append(claim)
        self._sharing: dict[str, Sharing] = {}
        self._bytes: Counter[str] = Counter()
        self._shared_paths: Counter[str] = Counter()
        self.records: dict[str, HostRecord] = {}
        self.refusals: dict[Claim, Refusal] = {}
        self._assign_owners()
        for host, record in self.records.items():
            if record.shared or len(self._claims[host]) > 1 or self._is_adopting:
                self._settle(host)

    @cached_property
    def is_recorded(self) -> bool:
        """Return whether the owners no longer depend on the order of revisions, which a status write changes."""
        return all(map(self._is_recorded, self.records))

    def owner(self, host: str) -> str:
        record = self.records.get(host)
        return record.namespace if record is not None else ""

    def served_claims(self, host: str) -> list[Claim]:
        """Return the claims of which at least one path is served."""
        return [each for each in self._claims.get(host, ()) if each.is_served and not self.is_refused(each)]

    def is_refused(self, claim: Claim) -> bool:
        return claim in self.refusals and len(self.refusals[claim].paths) == len(claim.paths)

    def may_order_certificate(self, host: str, namespace: str) -> bool:
        if host not in self.records:
            return False
        own = (each for each in self._claims[host] if each.namespace == namespace)
        return self.owner(host) == namespace or any(map(self.sharing(host).is_own_gateway, own))

    def may_fall_through(self, host: str, namespace: str, how: str) -> bool:
        """Return whether the namespace's DEFAULT_BACKEND or WIDER_RULES may get unmatched requests for the host."""
        if self.owner(host) in ("", namespace):
            return True
        sharing = self.sharing(host)
        if sharing.lists(namespace) or sharing.has_recorded(namespace, ClaimedPath(host, how)):
            return True
        wider = [each for name in _covering(host) for each in self._wide_claims.get(name, {}).get((namespace, how), ())]
        return bool(wider) and all(sharing.has_approved(each, path) for each in wider for path in each.paths)

    def reserved_by(self, host: str) -> Sharing | None:
        """Return the owner whose consent an application needs to take the host, if any."""
        if host not in self.records:
            return self._wildcard_over(host)
        return None if self._is_provisional(host) else self.sharing(host)

    def sharing(self, host: str) -> Sharing:
        if host not in self._sharing:
            self._sharing[host] = Sharing(self._view, host, self.records[host], self._claims[host])
        return self._sharing[host]

    def _is_recorded(self, host: str) -> bool:
        return self._is_adopting or (host in self._stored and self._stored[host].namespace == self.owner(host))

    def _set(self, host: str, namespace: str, shared: Iterable[str] = ()) -> None:
        self.records[host] = HostRecord(namespace, frozenset(shared))
        self._sharing.pop(host, None)

    def _assign_owners(self) -> None:
        waiting: list[Claim] = []
        for host, claims in self._claims.items():
            stored = self._stored.get(host)
            if stored is not None and any(each.namespace == stored.namespace and _holds(each) for each in claims):
                self.records[host] = stored
                self._bytes[stored.namespace] += records.host_bytes(host)
            else:
                waiting += (each for each in claims if each.can_acquire)
        for claim in sorted(waiting, key=_age if self._is_adopting else self._precedence):
            if claim.host not in self.records:
                self._acquire(claim)
        for host, claims in self._claims.items():
            if host not in self.records and (refusal := next(filter(None, map(self.refusals.get, claims)), None)):
                for each in claims:  # including the routes of a refused listener
                    self.refusals.setdefault(each, Refusal(each.paths, refusal.message))

    def _precedence(self, claim: Claim) -> tuple[bool, int]:
        """Sort the namespaces that already share a released host before those that were refused."""
        return not self._is_heir(claim), _revision(claim)

    def _is_heir(self, claim: Claim) -> bool:
        released = self._stored.get(claim.host)
        return (
            released is not None and self._digest(claim.namespace, ClaimedPath(claim.host, _GUEST)) in released.shared
        )

    def _acquire(self, claim: Claim) -> None:
        host, is_heir = claim.host, self._is_heir(claim)
        wildcard = None if self._is_adopting or is_heir else self._wildcard_over(host)
        if wildcard is not None and wildcard.refused_paths(claim):
            self.refusals[claim] = Refusal(claim.paths, wildcard.explain(claim, claim.paths))
        elif self._reserve_space(claim):
            released = self._stored[host] if is_heir else None
            shared = (*released.shared, self._former_owner(host, released.namespace)) if released is not None else ()
            self._set(host, claim.namespace, shared)
            for each in self._claims[host]:
                self.refusals.pop(each, None)

    def _reserve_space(self, claim: Claim) -> bool:
        if self._bytes[claim.namespace] + records.host_bytes(claim.host) > records.HOST_BYTES_MAX:
            message = (
                f"{claim.host or 'any host'} is not served, because the host names of namespace {claim.namespace} "
                f"exceed {records.HOST_BYTES_MAX} bytes: remove some, or move them to another namespace"
            )
            self.refusals[claim] = Refusal(claim.paths, message)
            return False
        self._bytes[claim.namespace] += records.host_bytes(claim.host)
        return True

    def _wildcard_over(self, host: str) -> Sharing | None:
        """Return the most specific owned wildcard that covers the host. That of an Ingress covers only one label."""
        for depth, name in enumerate(wider_hosts(host)):
            if name in self.records:
                sharing = self.sharing(name)
                if (depth == 0 and "*" not in host) or not all(each.is_ingress for each in sharing.own_claims):
                    return sharing
        return None

    def _settle(self, host: str) -> None:
        """Hand the host to its application if necessary, then decide about the claims of all other namespaces."""
        if self._is_adopting:
            self._set(host, self.owner(host), self._existing_digests(host, but=self.owner(host)))
        else:
            self._yield_to_application(host)
            self._set(host, self.owner(host), self._remaining_digests(host))
        record, sharing = self.records[host], self.sharing(host)
        guests = [each for each in self._claims[host] if each.is_served and each.namespace != record.namespace]
        shared = set(record.shared)
        listeners = set()  # the namespaces and Gateways of listeners that pass their permission on to their routes
        for claim in sorted(guests, key=lambda each: each.obj.kind not in LISTENER_KINDS):
            if claim.is_default_backend or not (host or claim.is_ingress):
                continue  # may_fall_through and allowedRoutes decide about these
            if any((namespace, claim.gateway) in listeners for namespace, name in claim.admitted_by if name == host):
                continue
            if paths := sharing.refused_paths(claim):
                self.refusals[claim] = Refusal(paths, sharing.explain(claim, paths))
            elif claim.obj.kind in LISTENER_KINDS and not sharing.is_own_gateway(claim):
                listeners.add((claim.namespace, claim.gateway))
            if not self.is_refused(claim):
                shared.add(self._digest(claim.namespace, ClaimedPath(host, _GUEST)))
            # An approval names this owner, so it is recorded in order to survive the owner's departure.
            shared.update(self._digest(claim.namespace, e) for e in claim.paths if sharing.has_approved(claim, e))
        kept = list(islice(sorted(shared), records.SHARED_PATHS_MAX - self._shared_paths[record.namespace]))
        self._shared_paths[record.namespace] += len(kept)
        self._set(host, record.namespace, kept)

    def _yield_to_application(self, host: str) -> None:
        """Transfer a host whose owner serves only sub-paths, if that takes nothing away without permission."""
        sharing = self.sharing(host)
        if sharing.serves_root:
            return
        others = (each for each in self._claims[host] if each.can_acquire and each.namespace != sharing.owner)
        for claim in sorted(others, key=lambda each: (not self._has_returned(each), _revision(each))):
            if claim.is_auxiliary or not (host or claim.is_ingress):
                continue
            if (shared := self._shared_after_transfer(claim)) is not None and self._reserve_space(claim):
                self._set(host, claim.namespace, shared)
                return

    def _shared_after_transfer(self, claim: Claim) -> frozenset[str] | None:
        """Return the digests to record if the host is transferred to the claim, or None if it may not be."""
        host, sharing = claim.host, self.sharing(claim.host)
        own, shared = sharing.own_claims, self.records[host].shared
        if self._has_returned(claim):
            return shared
        recorded = [sharing.has_recorded(claim.namespace, each) for each in claim.paths]
        if self._is_provisional(host):
            wildcard = self._wildcard_over(host)
            if all(recorded) or (wildcard is not None and wildcard.refused_paths(claim)):
                return None
            # Anybody can plant the owner's path in advance, so it stays only if it was served alongside the claim.
            return shared | self._path_digests(own) if any(recorded) else frozenset()
        is_permitted = not any(recorded) and all(sharing.has_approved(claim, each) for each in claim.paths)
        # As a guest, the owner would lose its host-wide settings and its certificate.
        loses_nothing = not any(each.has_host_wide_settings or (each.has_tls and not claim.has_tls) for each in own)
        is_application = claim.is_ingress and claim.serves_root
        return shared | self._path_digests(own) if is_permitted and loses_nothing and is_application else None

    def _has_returned(self, claim: Claim) -> bool:
        return self._former_owner(claim.host, claim.namespace) in self.records[claim.host].shared

    def _former_owner(self, host: str, namespace: str) -> str:
        return _FORMER_OWNER + self._digest(namespace, ClaimedPath(host, _FORMER_OWNER))[1:]

    def _is_provisional(self, host: str) -> bool:
        """Return whether the owner only holds the host for an application that has not named it yet."""
        return all(each.is_auxiliary for each in self.sharing(host).own_claims) and host not in self._login_hosts

    def _remaining_digests(self, host: str) -> frozenset[str]:
        """Return the recorded digests that still apply, so that a removed path cannot be added again."""
        shared, sharing = self.records[host].shared, self.sharing(host)
        if not shared or sharing.is_revoked:
            return frozenset()
        former = () if sharing.serves_root else (each for each in shared if each.startswith(_FORMER_OWNER))
        return shared.intersection(self._existing_digests(host)).union(former)

    def _existing_digests(self, host: str, but: str = "") -> Iterator[str]:
        yield from self._path_digests(each for each in self._claims[host] if each.namespace != but)
        for name in _covering(host):
            for namespace, how in self._wide_claims.get(name, ()):
                if namespace != but:
                    yield self._digest(namespace, ClaimedPath(host, how))

    def _path_digests(self, claims: Iterable[Claim]) -> frozenset[str]:
        return frozenset(self._digest(each.namespace, path) for each in claims for path in each.paths)

    def _digest(self, namespace: str, path: ClaimedPath) -> str:
        return path.digest(namespace_uid(self._view, namespace))

    @cached_property
    def _login_hosts(self) -> frozenset[str]:
        """Return the hosts that other hosts use for their login. Such a host is in use, whatever its paths are."""
        claims = (each for claims in self._claims.values() for each in claims if each.obj.metadata.annotations)
        used = {(host, id(each.obj)) for each in claims for host in each.login_hosts}
        return frozenset(
            host for host, user in used if all(id(each.obj) != user for each in self._claims.get(host, ()))
        )

    @cached_property
    def _wide_claims(self) -> dict[str, dict[tuple[str, str], list[Claim]]]:
        """Return the claims that can receive other hosts' requests, by their host, then by namespace and way."""
        found: dict[str, dict[tuple[str, str], list[Claim]]] = {}
        for host, claims in self._claims.items():
            for each in claims if host[:1] in ("", "*") else ():
                if each.is_served:
                    how = DEFAULT_BACKEND if each.is_default_backend else WIDER_RULES
                    found.setdefault(host, {}).setdefault((each.namespace, how), []).append(each)
        return found


def _holds(claim: Claim) -> bool:
    return bool(claim.host) or claim.is_ingress or claim.can_acquire


def _covering(host: str) -> Sequence[str]:
    return (*wider_hosts(host), "")


def _revision(claim: Claim) -> int:
    version = claim.obj.metadata.resource_version
    return int(version) if version else 2**63  # an object that is being admitted


def _age(claim: Claim) -> tuple[float, str]:
    return claim.obj.metadata.created_seconds, f"{claim.namespace}/{claim.obj.metadata.name}"
