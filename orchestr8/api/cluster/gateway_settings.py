"""The ``gateway`` section of ClusterSettings: whether and where Gateway API is served."""

from __future__ import annotations

from typing import Annotated

from orchestr8.api.fields import ApiStruct, about


class GatewaySettings(ApiStruct, frozen=True, kw_only=True):
    """GatewaySettings configures Gateway API. Ports, ACME and external names come from the ingress settings."""

    enabled: Annotated[bool | None, about("Whether Gateway API is installed and served. Defaults to false.")] = None
    node_selector: Annotated[dict[str, str], about("Labels of the nodes that run a proxy. Defaults to all nodes.")] = {}
