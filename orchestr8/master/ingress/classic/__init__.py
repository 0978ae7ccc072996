"""Ingress support: route external requests to Services through one proxy on each selected node.

This module defines the names of the objects, labels and annotations involved.
"""

from __future__ import annotations

from orchestr8.api.well_known import INGRESS_CONTROLLER, PROXY_LABEL
from orchestr8.applications.objects import INGRESS_CLASS, REDIRECT_TO_HTTPS

CONTROLLER = INGRESS_CONTROLLER
CLASS = INGRESS_CLASS  # the IngressClass that is created when Ingress is enabled
NAMESPACE = "kube-system"
CHALLENGES = "orchestr8-ingress-challenges"  # ConfigMap: token -> key authorization (RFC 8555, 8.3)
ACCOUNT = "orchestr8-acme-account"  # Secret: the ACME account key
CA_SEED = "orchestr8-ingress-ca"  # Secret: the seed of the CAs that are used without ACME
POD_LABEL = PROXY_LABEL
MADE_BY_ACME = "orchestr8.io/acme"  # Secret annotation: the directory URL of the ACME server
REDIRECT = REDIRECT_TO_HTTPS
