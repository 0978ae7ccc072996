"""Define the section ``gateway`` of ClusterSettings: whether and where Gateway API is served."""

from __future__ import annotations

from typing import Annotated

from orchestr8.api.fields import ApiStruct, about


class GatewaySettings(ApiStruct, frozen=True, kw_only=True):
    """GatewaySettings describes how Gateway API is served. Ports, ACME and external names are those of ingress."""

    enabled: Annotated[bool | None, about("Whether Gateway API is installed and served; not unless set.")] = None
    node_selector: Annotated[dict[str, str], about("Labels of the nodes that serve; every node unless set.")] = {}
