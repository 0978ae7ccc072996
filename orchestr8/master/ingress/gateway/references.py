"""Resolve Gateway API references: allowed namespaces, ReferenceGrants, certificates and CA certificates.

A cross-namespace reference needs a ReferenceGrant in the target namespace. The grant is checked first, so that a status
never reveals whether the target exists.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any

from orchestr8.api.core.configuration import ConfigMap, Secret
from orchestr8.api.core.namespace import Namespace
from orchestr8.api.machinery import selectors
from orchestr8.errors import BadRequest
from orchestr8.master.ingress.gateway import GROUP, objects
from orchestr8.master.ingress.gateway.conditions import Fault, merge_faults
from orchestr8.master.ingress.gateway.objects import Namespaces, Parsed, TargetRef
from orchestr8.master.ingress.routes.certificates import authorities_problem, read_certificate
from orchestr8.master.ingress.routes.model import Certificate
from orchestr8.store.view import View

_CA_KEY = "ca.crt"
_Grant = tuple[str, str, str, str, str]  # source kind and namespace; target kind, namespace and name ("" for all)


def allows(view: View, allowed: Namespaces, default: str, home: str, namespace: str) -> bool:
    """Return whether an object in the namespace ``home`` allows objects from ``namespace``."""
    source = allowed.from_ or default
    if source != "Selector":
        return source == "All" or (source == "Same" and namespace == home)
    stored = view.get(Namespace, "", namespace)
    try:
        return stored is not None and selectors.from_object(allowed.selector).matches(stored.metadata.labels)
    except BadRequest:  # the CRD does not validate the selector's operator
        return False


def grant_fault(view: View, source: Parsed[Any], target: TargetRef) -> Fault | None:
    """Return a fault if ``source`` is not permitted to reference the core-group ``target``, or None."""
    if target.namespace in ("", source.namespace):
        return None
    granted = view.derived(frozenset({objects.grants.stored_as}), _grants)
    if any(
        (source.kind, source.namespace, target.kind, target.namespace, name) in granted for name in ("", target.name)
    ):
        return None
    return Fault(
        "RefNotPermitted",
        f"no ReferenceGrant in namespace {target.namespace} allows a {source.kind} in {source.namespace} to "
        f"reference {target.kind} {target.name}",
    )


def _grants(view: View) -> frozenset[_Grant]:
    return frozenset(
        (source.kind, source.namespace, target.kind, grant.namespace, target.name)
        for grant in objects.grants(view)
        for source in grant.spec.from_
        for target in grant.spec.to
        if source.group == GROUP and not target.group
    )


def kind_text(reference: TargetRef) -> str:
    return f"{reference.kind}.{reference.group}" if reference.group else reference.kind


def certificate(view: View, source: Parsed[Any], reference: TargetRef, invalid: str) -> Certificate | Fault:
    """Return the certificate and key from a Secret, or a fault with the reason ``invalid``."""
    if kind_text(reference) != "Secret":
        return Fault(invalid, f"a certificate must be in a Secret, not in a {kind_text(reference)}")
    if fault := grant_fault(view, source, reference):
        return fault
    namespace = reference.namespace or source.namespace
    found = read_certificate(view, namespace, reference.name)
    return Fault(invalid, f"secret {namespace}/{reference.name} {found}") if isinstance(found, str) else found


def authorities(
    view: View, source: Parsed[Any], references: Iterable[TargetRef], wrong_kind: str
) -> tuple[str, Fault | None]:
    """Return the PEM of the readable CA certificates, and a fault that describes the others."""
    found = [_read_ca_certificate(view, source, each, wrong_kind) for each in references]
    pem = "\n".join(each for each in found if isinstance(each, str))
    return pem, merge_faults(each for each in found if isinstance(each, Fault))


def _read_ca_certificate(view: View, source: Parsed[Any], reference: TargetRef, wrong_kind: str) -> str | Fault:
    kind, namespace = kind_text(reference), reference.namespace or source.namespace
    if kind not in ("ConfigMap", "Secret"):
        return Fault(wrong_kind, f"CA certificates must be in a ConfigMap or a Secret, not in a {kind}")
    if fault := grant_fault(view, source, reference):
        return fault
    stored = view.stored(kind, namespace, reference.name)
    if stored is None or not isinstance(stored.obj, ConfigMap | Secret):
        problem = "does not exist"
    elif not (entry := stored.obj.data.get(_CA_KEY)):
        problem = f"has no key {_CA_KEY}"
    else:
        pem = entry if isinstance(entry, str) else entry.decode(errors="replace")
        if not (problem := authorities_problem(pem)):
            return pem
    return Fault("InvalidCACertificateRef", f"{kind.lower()} {namespace}/{reference.name} {problem}")
