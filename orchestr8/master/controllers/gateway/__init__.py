"""Serve Gateway API: turn its objects into listeners of the route model, and tell each object what became of it.

| file | answers |
|---|---|
| installation.py | which definitions, roles and class a cluster gets when it is switched on |
| objects.py | what the objects say |
| references.py | what an object may refer to, and what it finds there |
| listeners.py | which listeners a Gateway has, with those of its ListenerSets, and which of them conflict |
| backend_tls.py | which BackendTLSPolicy holds for a port of a Service |
| rules.py | what the rules of a route do |
| attach.py | which listeners a route is attached to, and for which hosts |
| no_room.py | who is told that the proxies' configuration is full |
| budget.py | whether a Gateway has room for the matches of one more route |
| survey.py | all of this together, once for each state |
| hosts.py | whose a host is that Ingresses name too |
| addresses.py, shared.py | where a Gateway is reached: at an address of a pool, or beside Ingress on the nodes |
| conditions.py, status.py | what each object's status says |
| controller.py, inputs.py | the plan, and which changes wake it |

Source: Gateway API v1.6, its API reference and GEP-1762.
"""

from __future__ import annotations

GROUP = "gateway.networking.k8s.io"
CONTROLLER = "orchestr8.io/gateway"  # of the GatewayClasses that are served here
CLASS = "orchestr8"  # the one that is made when Gateway API is switched on
