"""Gateway API support: translate its objects into listeners of the route model, and report their status.

objects.py parses the objects. survey.py resolves listeners, references, rules and route attachment, once per state.
claims.py and hosts.py leave out the hosts of other namespaces, and isolation.py keeps wildcards away from them.
addresses.py exposes a Gateway at an address from a pool, and node_ports.py on the nodes' ports alongside Ingress.
udp.py serves UDP listeners without the proxy. controller.py turns the result into a plan, which includes the statuses
from status.py.

Source: Gateway API v1.6, its API reference and GEP-1762.
"""

from __future__ import annotations

GROUP = "gateway.networking.k8s.io"
CONTROLLER = "orchestr8.io/gateway"  # controllerName of the GatewayClasses that we serve
CLASS = "orchestr8"  # the GatewayClass that is created when Gateway API is enabled
