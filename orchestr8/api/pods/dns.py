"""Re-export classes that have moved, for programs that import them from here as in version 0.1.0."""

from orchestr8.api.cluster.dns_settings import DnsDomain, DnsSettings

__all__ = ["DnsDomain", "DnsSettings"]
