"""Serve Ingresses: route requests from outside to Services through one proxy on each chosen node.

Here are the names of its objects, labels and annotations in the cluster.
"""

from __future__ import annotations

from orchestr8.api.well_known import PROXY_LABEL

CONTROLLER = "orchestr8.io/ingress"  # of the IngressClasses that are served here
CLASS = "orchestr8"  # the one that is made when ingress is switched on
NAMESPACE = "kube-system"
CADDY_CONFIG = "orchestr8-ingress"  # Secret: what nodes without HAProxy serve; it holds private keys
CADDY_KEY = "caddy.json"
CHALLENGES = "orchestr8-ingress-challenges"  # ConfigMap: token -> what to answer it with (RFC 8555, 8.3)
ACCOUNT = "orchestr8-acme-account"  # Secret: the key that the authority knows us by
POD_LABEL = PROXY_LABEL
MADE_BY_ACME = "orchestr8.io/acme"  # annotation of a Secret: the authority's directory
REDIRECT = "ingress.orchestr8.io/redirect-to-https"  # annotation of an Ingress: "true"
