"""Kubeconfig files for test clients."""

import datetime as dt
from collections.abc import Sequence

import yaml

from orchestr8.pki import ca, certificates, kubeconfig


def render_kubeconfig(
    authority: ca.Authority, subject: certificates.CertificateSubject, servers: Sequence[str], now: dt.datetime
) -> str:
    return yaml.safe_dump(kubeconfig.document(authority, subject, servers, now), sort_keys=False)
