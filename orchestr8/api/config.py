"""Aliases for programs that import these classes from their location in released versions."""

from orchestr8.api.core.configuration import ConfigMap, Secret
from orchestr8.api.core.namespace import Namespace, NamespaceCondition, NamespaceSpec, NamespaceStatus
from orchestr8.api.core.service_account import ServiceAccount

__all__ = [
    "ConfigMap",
    "Namespace",
    "NamespaceCondition",
    "NamespaceSpec",
    "NamespaceStatus",
    "Secret",
    "ServiceAccount",
]
