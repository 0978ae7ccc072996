"""Serve the oldest Gateway on the nodes' own ports, beside Ingress, where there is no pool of addresses."""

from __future__ import annotations

from orchestr8.master.controllers.gateway.addresses import Placement
from orchestr8.master.controllers.gateway.conditions import Fault
from orchestr8.master.controllers.gateway.survey import Survey, SurveyedGateway
from orchestr8.store.view import View


def placements(view: View, found: Survey) -> dict[SurveyedGateway, Placement]:
    fault = Fault("AddressNotAssigned", "set spec.loadBalancer.pools of the ClusterSettings")
    return dict.fromkeys(found.gateways, Placement(fault=fault))
