"""Aliases for classes that have moved, so that imports written for version 0.1.0 keep working."""

from orchestr8.api.cluster.dns_settings import DnsDomain, DnsSettings

__all__ = ["DnsDomain", "DnsSettings"]
