"""Kubernetes' authorizer library: ``authorizer.group('').resource('pods').check('create').allowed()``.

An expression builds an authorization check step by step. The caller supplies the function that decides it.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass, replace
from typing import Any, TypeVar

from orchestr8.api.cel import cost
from orchestr8.api.cel.library.table import Functions
from orchestr8.api.cel.values import Opaque

_CHECK_COST = 350_000  # as in Kubernetes, this allows at most two checks per expression


@dataclass(frozen=True, slots=True)
class Authorizer(Opaque):
    """An authorization check. ``decide`` returns the reason why it is allowed, or "" if it is not.

    ``service_account`` is the namespace and name of the subject, or None for the user who made the request.
    """

    TYPE = "kubernetes.authorization.Authorizer"
    decide: Callable[[Authorizer], str]
    service_account: tuple[str, str] | None = None
    verb: str = ""
    path: str = ""
    group: str = ""
    resource: str = ""
    subresource: str = ""
    namespace: str = ""
    name: str = ""


class PathCheck(Authorizer):
    """A check of a non-resource path."""

    TYPE = "kubernetes.authorization.PathCheck"


class GroupCheck(Authorizer):
    """A check that has an API group but no resource yet."""

    TYPE = "kubernetes.authorization.GroupCheck"


class ResourceCheck(Authorizer):
    """A check of a resource."""

    TYPE = "kubernetes.authorization.ResourceCheck"


@dataclass(frozen=True, slots=True)
class Decision(Opaque):
    """The result of a check. ``reason`` is empty if the request is not allowed."""

    TYPE = "kubernetes.authorization.Decision"
    reason: str


Q = TypeVar("Q", bound=Authorizer)


def _next_step(cls: type[Q], request: Authorizer, **fields: Any) -> Q:
    if any(not fields.get(name, "-").strip() for name in ("path", "resource")):
        raise ValueError("path and resource must not be empty")
    return cls(request.decide, request.service_account, **{"group": request.group, **fields})


def _check(request: Authorizer, verb: str) -> Decision:
    cost.charge(_CHECK_COST)
    return Decision(request.decide(replace(request, verb=verb)))


_A, _P, _G, _R, _D = (each.TYPE for each in (Authorizer, PathCheck, GroupCheck, ResourceCheck, Decision))
FUNCTIONS: Functions = {
    f"<{_A}>.serviceAccount(string, string) {_A}": lambda check, *account: replace(check, service_account=account),
    f"<{_A}>.path(string) {_P}": lambda check, path: _next_step(PathCheck, check, path=path),
    f"<{_A}>.group(string) {_G}": lambda check, group: _next_step(GroupCheck, check, group=group),
    f"<{_G}>.resource(string) {_R}": lambda check, resource: _next_step(ResourceCheck, check, resource=resource),
    f"<{_R}>.subresource(string) {_R}": lambda check, subresource: replace(check, subresource=subresource),
    f"<{_R}>.namespace(string) {_R}": lambda check, namespace: replace(check, namespace=namespace),
    f"<{_R}>.name(string) {_R}": lambda check, name: replace(check, name=name),
    # RBAC ignores selectors, and RBAC decisions never produce errors.
    f"<{_R}>.fieldSelector(string) {_R}": lambda check, selector: check,
    f"<{_R}>.labelSelector(string) {_R}": lambda check, selector: check,
    f"<{_P}|{_R}>.check(string) {_D}": _check,
    f"<{_D}>.allowed() bool": lambda decision: bool(decision.reason),
    f"<{_D}>.reason() string": lambda decision: decision.reason,
    f"<{_D}>.errored() bool": lambda decision: False,
    f"<{_D}>.error() string": lambda decision: "",
}
