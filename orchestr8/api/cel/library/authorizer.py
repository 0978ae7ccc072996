"""Define Kubernetes' authorizer library: ``authorizer.group('').resource('pods').check('create').allowed()``.

An expression builds a question step by step; whoever evaluates it supplies the function that answers.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass, replace
from typing import Any, TypeVar

from orchestr8.api.cel import cost
from orchestr8.api.cel.library.table import Functions
from orchestr8.api.cel.values import Opaque

_CHECK_COST = 350_000  # as in Kubernetes: two checks in one expression at most


@dataclass(frozen=True, slots=True)
class Authorizer(Opaque):
    """Hold a question about access. ``decide`` returns what allows it, or "" when nothing does.

    ``service_account`` is the namespace and name of whom it is about; None is the user of the request.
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
    """Hold a question about a path that is no resource."""

    TYPE = "kubernetes.authorization.PathCheck"


class GroupCheck(Authorizer):
    """Hold a question that lacks its resource."""

    TYPE = "kubernetes.authorization.GroupCheck"


class ResourceCheck(Authorizer):
    """Hold a question about a resource."""

    TYPE = "kubernetes.authorization.ResourceCheck"


@dataclass(frozen=True, slots=True)
class Decision(Opaque):
    """Hold what allows a request, or ""."""

    TYPE = "kubernetes.authorization.Decision"
    reason: str


Q = TypeVar("Q", bound=Authorizer)


def _next_step(cls: type[Q], question: Authorizer, **fields: Any) -> Q:
    if any(not fields.get(name, "-").strip() for name in ("path", "resource")):
        raise ValueError("path and resource must not be empty")
    return cls(question.decide, question.service_account, **{"group": question.group, **fields})


def _check(question: Authorizer, verb: str) -> Decision:
    cost.charge(_CHECK_COST)
    return Decision(question.decide(replace(question, verb=verb)))


_A, _P, _G, _R, _D = (each.TYPE for each in (Authorizer, PathCheck, GroupCheck, ResourceCheck, Decision))
FUNCTIONS: Functions = {
    f"<{_A}>.serviceAccount(string, string) {_A}": lambda asked, *account: replace(asked, service_account=account),
    f"<{_A}>.path(string) {_P}": lambda asked, path: _next_step(PathCheck, asked, path=path),
    f"<{_A}>.group(string) {_G}": lambda asked, group: _next_step(GroupCheck, asked, group=group),
    f"<{_G}>.resource(string) {_R}": lambda asked, resource: _next_step(ResourceCheck, asked, resource=resource),
    f"<{_R}>.subresource(string) {_R}": lambda asked, subresource: replace(asked, subresource=subresource),
    f"<{_R}>.namespace(string) {_R}": lambda asked, namespace: replace(asked, namespace=namespace),
    f"<{_R}>.name(string) {_R}": lambda asked, name: replace(asked, name=name),
    # Roles know no selectors, and deciding by them cannot fail.
    f"<{_R}>.fieldSelector(string) {_R}": lambda asked, selector: asked,
    f"<{_R}>.labelSelector(string) {_R}": lambda asked, selector: asked,
    f"<{_P}|{_R}>.check(string) {_D}": _check,
    f"<{_D}>.allowed() bool": lambda decision: bool(decision.reason),
    f"<{_D}>.reason() string": lambda decision: decision.reason,
    f"<{_D}>.errored() bool": lambda decision: False,
    f"<{_D}>.error() string": lambda decision: "",
}
