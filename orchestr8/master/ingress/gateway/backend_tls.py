"""Select the BackendTLSPolicy for a Service port: a port-specific policy wins, then the oldest.

An invalid policy still applies, and its backend responds with 500, so a mistake never causes plaintext traffic.
"""

from __future__ import annotations

import msgspec

from orchestr8.api.network.service import Service
from orchestr8.master.ingress.gateway import objects, references
from orchestr8.master.ingress.gateway.conditions import Fault
from orchestr8.master.ingress.gateway.objects import BackendTlsPolicySpec, Parsed
from orchestr8.master.ingress.routes.model import BackendTls
from orchestr8.store.view import View


class CheckedPolicy(msgspec.Struct, kw_only=True, eq=False):
    """A validated policy. ``tls`` is None if it is invalid. ``services`` holds the (namespace, name) of each target."""

    resource: Parsed[BackendTlsPolicySpec]
    tls: BackendTls | None
    services: frozenset[tuple[str, str]]
    refusal: Fault | None
    unresolved: Fault | None


class BackendPolicies:
    """All BackendTLSPolicies, oldest first, indexed by target."""

    def __init__(self, view: View) -> None:
        self.all = [_check_policy(view, each) for each in objects.policies(view)]
        self._by_target: dict[tuple[str, str, str], CheckedPolicy] = {}
        for policy in self.all:
            namespace = policy.resource.namespace
            for target in policy.resource.spec.target_refs:
                if references.kind_text(target) != "Service":
                    continue
                holder = self._by_target.setdefault((namespace, target.name, target.section_name), policy)
                service = view.get(Service, namespace, target.name)
                if holder is not policy:
                    policy.refusal = Fault(
                        "Conflicted", f"the older {holder.resource} already applies to {target.name}"
                    )
                elif service is None or target.section_name not in ("", *(port.name for port in service.spec.ports)):
                    missing = f"port {target.section_name} of service" if service else "service"
                    policy.refusal = policy.refusal or Fault(
                        "TargetNotFound", f"{missing} {target.name} does not exist"
                    )

    def of(self, namespace: str, service: str, port_name: str) -> CheckedPolicy | None:
        return self._by_target.get((namespace, service, port_name)) or self._by_target.get((namespace, service, ""))


def _check_policy(view: View, policy: Parsed[BackendTlsPolicySpec]) -> CheckedPolicy:
    validation = policy.spec.validation
    pem, unresolved = references.authorities(view, policy, validation.ca_certificate_refs, "InvalidKind")
    names = [each.hostname for each in validation.subject_alt_names]
    refusal = None
    if validation.well_known not in ("", "System"):
        refusal = Fault("Invalid", f"wellKnownCACertificates {validation.well_known} is not supported: use System")
    elif not pem and not validation.well_known:
        refusal = Fault("NoValidCACertificate", "none of validation.caCertificateRefs can be read")
    elif names and validation.hostname not in names:
        # HAProxy verifies only the name that it sent as SNI.
        refusal = Fault(
            "Invalid", "only validation.hostname is verified: add it to subjectAltNames, or remove subjectAltNames"
        )
    targets = [each.name for each in policy.spec.target_refs if references.kind_text(each) == "Service"]
    return CheckedPolicy(
        resource=policy,
        tls=None if refusal else BackendTls(server_name=validation.hostname, authorities=pem),
        services=frozenset((policy.namespace, name) for name in targets),
        refusal=refusal,
        unresolved=unresolved,
    )
