"""Apply the ownership of host names (policy/host_names/) to all Ingresses and Gateways. "" means any host."""

from __future__ import annotations

from functools import cached_property

from msgspec.structs import replace

from orchestr8.master.ingress.classic import summaries
from orchestr8.master.ingress.gateway import claims, objects
from orchestr8.master.ingress.gateway.survey import READ_KINDS, Survey, SurveyedGateway, survey_without
from orchestr8.master.policy.host_names import records
from orchestr8.master.policy.host_names.claims import Claim
from orchestr8.master.policy.host_names.ownership import Ownership
from orchestr8.master.state import cluster_settings
from orchestr8.store.view import View

_INGRESS_KINDS = summaries.KINDS | records.KINDS | objects.KINDS | {"ClusterSettings"}
KINDS = READ_KINDS | _INGRESS_KINDS


class HostAssignment:
    """The owners of all hosts, and what follows from them for Ingresses and Gateways."""

    def __init__(self, view: View) -> None:
        spec = cluster_settings.cluster_settings(view).spec
        of_ingresses = [claim for each in summaries.served(view) for claim in each.claims]
        if spec.gateway.enabled and not spec.ingress.enabled:
            of_ingresses = [replace(each, can_acquire=False, is_served=False) for each in of_ingresses]
        unrestricted = view.derived(READ_KINDS, _unrestricted_survey)
        uses = dict(claims.served_claims(unrestricted))
        dormant = view.derived(objects.KINDS, claims.dormant_claims)
        self.ownership = Ownership(view, (*of_ingresses, *uses, *dormant))
        refused = {uses[claim]: each.message for claim, each in self.ownership.refusals.items() if claim in uses}
        self.survey = survey_without(view, refused) if refused else unrestricted
        self._of_ingresses = of_ingresses
        self._of_gateways = [each for each in uses if each not in self.ownership.refusals]

    @cached_property
    def of_ingresses(self) -> dict[str, str]:
        """Return the hosts that Ingresses serve, each with the namespace that sets its certificate and defaults.

        That is the owner or, if the owner has no Ingress for the host, the guest with the oldest one.
        """
        found: dict[str, str] = {}
        owners, is_refused = self.ownership.records, self.ownership.is_refused
        for each in self._of_ingresses:
            if not each.is_served or each.host not in owners or is_refused(each):
                continue
            if each.host not in found or owners[each.host].namespace == each.namespace:
                found[each.host] = each.namespace
        return found

    def of_gateway(self, gateway: SurveyedGateway) -> dict[str, None]:
        """Return the owned hosts whose requests reach the Gateway, even if their routes are not accepted."""
        return self._by_gateway.get(claims.gateway_key(gateway), {})

    @cached_property
    def won(self) -> dict[str, Claim]:
        """Return the hosts that the Gateway on the nodes' ports serves although an Ingress may use them too."""
        firsts = {host: self._first_on_node_ports(host) for host in self._contested}
        return {host: each for host, each in firsts.items() if not each.is_ingress}

    @property
    def lost(self) -> set[str]:
        """Return the hosts that an Ingress serves although the Gateway on the nodes' ports may use them too."""
        return self._contested - self.won.keys()

    @cached_property
    def _by_gateway(self) -> dict[str, dict[str, None]]:
        named = [(each.gateway, each.host) for each in self._of_gateways]
        for route in self.survey.routes:  # a neighbour can get a route rejected by using up the Gateway's matches
            own = [
                each for each in route.resource.spec.hostnames if self.ownership.owner(each) == route.resource.namespace
            ]
            named += [(claims.gateway_key(parent.gateway), host) for parent in route.parents.values() for host in own]
        found: dict[str, dict[str, None]] = {}
        for key, host in named:
            found.setdefault(key, {})[host] = None
        return found

    @cached_property
    def _contested(self) -> set[str]:
        return {each.host for each in self._of_gateways} & self.of_ingresses.keys() if self.survey.shared else set()

    def _first_on_node_ports(self, host: str) -> Claim:
        owner = self.ownership.owner(host)
        return min(
            self.ownership.served_claims(host),
            key=lambda each: (each.namespace != owner, each.obj.metadata.created_seconds, not each.is_ingress),
        )


def hosts(view: View) -> HostAssignment:
    if cluster_settings.cluster_settings(view).spec.gateway.enabled:
        return view.derived(KINDS, HostAssignment)
    return view.derived(_INGRESS_KINDS, _hosts_without_gateways)  # not computed again for every endpoint or Secret


def survey(view: View) -> Survey:
    """Return the resolved Gateway API objects, without the hosts that they may not use."""
    return hosts(view).survey if cluster_settings.cluster_settings(view).spec.gateway.enabled else Survey()


def _hosts_without_gateways(view: View) -> HostAssignment:
    return HostAssignment(view)


def _unrestricted_survey(view: View) -> Survey:
    return survey_without(view, {})
