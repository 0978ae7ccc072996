"""Check a write against the ResourceQuotas and charge it to them. Pure.

A write that consumes quota also updates the quota's status, conditional on the revision that was read. Two writes that
compete for the last free amount therefore cannot both commit, even through different masters, and ``status.used`` is
never lower than the real usage. It can be higher, because a controller subtracts deleted objects later, so usage is
recounted before a write is rejected.

New objects are also checked against their namespace's share of the store. The leader enforces the share, but checking
it here as well makes dry runs accurate and lets a controller create the part of its plan that fits.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping

import msgspec

from orchestr8 import limits
from orchestr8.api.cluster.resource_quota import COMPUTE, ResourceQuota, ResourceQuotaStatus
from orchestr8.api.encoding import codec
from orchestr8.api.machinery import quantity
from orchestr8.api.meta import Object
from orchestr8.api.pods import resources as pod_resources
from orchestr8.api.pods.pod import Pod, ResourceRequirements
from orchestr8.api.storage.claim import PersistentVolumeClaim
from orchestr8.master.policy.namespace_limits import limit_ranges
from orchestr8.master.policy.namespace_limits.quota_usage import applies_to, total_usage, usage_of
from orchestr8.store import shares
from orchestr8.store.index import NO_USAGE, Usage
from orchestr8.store.view import View

_LARGEST_OBJECT = Usage(1, limits.OBJECT_BYTES_DATA)
_ASSIGNED_METADATA_BYTES = 256  # the UID, timestamp and versions that a new object may still lack


class QuotaCharges:
    """Quota charges of the writes in one transaction."""

    def __init__(self, view: View) -> None:
        self._view = view
        self._accounts: dict[str, list[_QuotaAccount]] = {}
        self._created: dict[str, Usage] = {}

    @property
    def charged_quotas(self) -> tuple[ResourceQuota, ...]:
        """Return the affected quotas with their updated usage."""
        return tuple(each.updated_quota() for accounts in self._accounts.values() for each in accounts if each.charged)

    def charge(self, old: Object | None, new: Object) -> str:
        """Charge the replacement of ``old`` by ``new``. Return "", or the reason why a quota forbids it."""
        namespace = new.metadata.namespace
        created = self._created.get(namespace, NO_USAGE)
        if old is None and is_short_of_store(self._view, namespace):
            created = created.plus(1, codec.size(new) + _ASSIGNED_METADATA_BYTES)
            if over_share := shares.growth_problem(self._view, namespace, created):
                return over_share
        if namespace not in self._accounts:
            quotas = self._view.list(ResourceQuota, namespace) if namespace else []
            self._accounts[namespace] = [_QuotaAccount(self._view, quota) for quota in quotas]
        charges = [(account, account.usage_increase(old, new)) for account in self._accounts[namespace]]
        problems = [problem for account, increase in charges if (problem := account.problem(old, new, increase))]
        if not problems:
            self._created[namespace] = created
            for account, increase in charges:
                pod_resources.add(account.charged, increase)
        return problems[0] if len(problems) == 1 else f"[{', '.join(problems)}]" if problems else ""


class _QuotaAccount:
    """Usage of one quota. ``charged`` is the amount that this transaction has consumed so far."""

    def __init__(self, view: View, quota: ResourceQuota) -> None:
        self.charged: dict[str, int] = {}
        self._view = view
        self._quota = quota
        self._hard = {name: quantity.nanos(text) for name, text in quota.spec.hard.items()}
        recorded = quota.status.used
        self._is_recounted = not self._hard.keys() <= recorded.keys()
        self._used = (
            total_usage(view, quota)
            if self._is_recounted
            else {name: quantity.nanos(recorded[name]) for name in self._hard}
        )

    def usage_increase(self, old: Object | None, new: Object) -> dict[str, int]:
        old_usage = usage_of(self._view, self._quota, old) if old is not None else {}
        new_usage = usage_of(self._view, self._quota, new).items()
        return {name: amount - old_usage.get(name, 0) for name, amount in new_usage if amount > old_usage.get(name, 0)}

    def problem(self, old: Object | None, new: Object, increase: Mapping[str, int]) -> str:
        name = self._quota.metadata.name
        if (
            old is None
            and isinstance(new, Pod)
            and applies_to(self._quota, new)
            and (missing := _missing_amounts(new, self._hard))
        ):
            return f"failed quota: {name}: must specify {missing}"
        if self._exceeded(increase) and not self._is_recounted:
            self._used, self._is_recounted = total_usage(self._view, self._quota), True
        exceeded = self._exceeded(increase)
        if not exceeded:
            return ""
        columns = {"requested": increase, "used": self._used_now(), "limited": self._hard}
        amounts_by_column = (
            f"{column}: {_format_amounts({each: amounts[each] for each in exceeded})}"
            for column, amounts in columns.items()
        )
        return f"exceeded quota: {name}, {', '.join(amounts_by_column)}"

    def updated_quota(self) -> ResourceQuota:
        return msgspec.structs.replace(self._quota, status=quota_status(self._quota, self._used_now()))

    def _used_now(self) -> dict[str, int]:
        return {name: amount + self.charged.get(name, 0) for name, amount in self._used.items()}

    def _exceeded(self, increase: Mapping[str, int]) -> list[str]:
        used = self._used_now()
        return sorted(name for name, amount in increase.items() if used[name] + amount > self._hard[name])


def quota_status(quota: ResourceQuota, amounts: Mapping[str, int]) -> ResourceQuotaStatus:
    """Return the quota's status for a usage of ``amounts``."""
    formatted = {name: quantity.format_nanos(name, amount) for name, amount in amounts.items()}
    return ResourceQuotaStatus(hard=quota.spec.hard, used=formatted)


def _missing_amounts(pod: Pod, bounded: Iterable[str]) -> str:
    """List the amounts that containers must specify because a quota limits them.

    The result looks like ``limits.cpu for: a,b; memory for: a``.
    """
    missing: list[str] = []
    for resource in sorted(set(COMPUTE).intersection(bounded)):
        if not _has_amount(pod.spec.resources, resource):
            containers = pod.spec.init_and_main_containers
            without = [each.name for each in containers if not _has_amount(each.resources, resource)]
            missing += [f"{resource} for: {','.join(without)}"] if without else []
    return "; ".join(missing)


def _has_amount(resources: ResourceRequirements | None, resource: str) -> bool:
    which, _, name = resource.rpartition(".")
    if resources is None:
        return False
    return name in (resources.limits if which == "limits" else resources.requests)


def _format_amounts(amounts: Mapping[str, int]) -> str:
    return ",".join(f"{name}={quantity.format_nanos(name, amount)}" for name, amount in amounts.items())


LIMIT_KINDS = ("LimitRange", "ResourceQuota")


def has_limits(view: View, namespace: str) -> bool:
    return any(view.stored_list(kind, namespace) for kind in LIMIT_KINDS) or is_short_of_store(view, namespace)


def is_short_of_store(view: View, namespace: str) -> bool:
    """Return whether the namespace uses enough of its share that measuring its new objects is worth the cost."""
    return shares.used_fraction(view, namespace, _LARGEST_OBJECT) > 0.5


def limit_violation(view: View, obj: Object, charges: QuotaCharges | None = None) -> str:
    """Return why the namespace's LimitRanges or quotas (in that order) reject a new object, or "".

    A pod must already have its defaults. ``charges`` covers other objects created in the same transaction.
    """
    problem = limit_ranges.problem(obj, view) if isinstance(obj, Pod | PersistentVolumeClaim) else ""
    return problem or (charges or QuotaCharges(view)).charge(None, obj)
