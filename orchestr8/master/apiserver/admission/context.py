"""Inputs and results of the admission steps."""

from __future__ import annotations

import datetime as dt
from collections.abc import Callable
from typing import Any, Literal

import msgspec

from orchestr8.api.pods.pod import Pod, PodSpec
from orchestr8.api.validation.objects import with_current_defaults
from orchestr8.master.access.identity import Identity
from orchestr8.master.apiserver.routes import ResourceTarget
from orchestr8.master.controllers.network.service_ranges import ServiceRanges
from orchestr8.master.state import cluster_settings
from orchestr8.store.view import View
from orchestr8.util.names import NameGenerator


class AdmissionContext(msgspec.Struct, frozen=True):
    """Context of a request: the time, the user, and the names and addresses that belong to the masters.

    ``is_import`` means that the client says that the object comes from an export (see imports.py).
    ``applied_spec`` is the spec in the manifest of a server-side apply.
    """

    now: dt.datetime
    names: NameGenerator
    ranges: ServiceRanges
    identity: Identity
    master_addresses_fn: Callable[[], frozenset[str]]
    eviction_seconds: int
    is_import: bool = False
    applied_spec: Any = None

    def current_ranges(self, view: View) -> ServiceRanges:
        """Return the address ranges, including the IPv6 range from the current cluster settings."""
        return self.ranges.with_ipv6(cluster_settings.cluster_settings(view).spec.network.service_cidr_v6)


class Admitted(msgspec.Struct, frozen=True):
    """An admitted object and the warnings for the client."""

    obj: Any
    warnings: tuple[str, ...] = ()


class AdmissionRequest(msgspec.Struct, frozen=True):
    """One write, as passed to the checks.

    ``old`` is None for CREATE and ``new`` is None for DELETE. Both have their defaults applied.
    """

    operation: Literal["CREATE", "UPDATE", "DELETE"]
    target: ResourceTarget
    old: Any
    new: Any
    view: View
    context: AdmissionContext

    @property
    def name(self) -> str:
        obj = self.new if self.new is not None else self.old
        return str(obj.metadata.name)

    @property
    def spec_changed(self) -> bool:
        """Return whether the write changes the spec. An unchanged spec was checked when it was written."""
        if self.new is None:
            return False
        if self.old is None:
            return True
        spec = getattr(self.new, "spec", None)
        return spec != getattr(self.old, "spec", None) and spec != getattr(
            with_current_defaults(self.old), "spec", None
        )

    @property
    def pod_spec(self) -> PodSpec | None:
        """Return the spec of the new pod, or of the pods that the new workload will create."""
        spec = getattr(self.new, "spec", None)
        spec = getattr(getattr(spec, "job_template", None), "spec", spec)  # CronJob
        spec = spec if isinstance(self.new, Pod) else getattr(getattr(spec, "template", None), "spec", None)
        return spec if isinstance(spec, PodSpec) else None
