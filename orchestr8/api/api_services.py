"""Aliases for programs that import these classes from their location in released versions."""

from orchestr8.api.cluster.api_services import (
    APIService,
    APIServiceCondition,
    APIServiceReference,
    APIServiceSpec,
    APIServiceStatus,
)

__all__ = ["APIService", "APIServiceCondition", "APIServiceReference", "APIServiceSpec", "APIServiceStatus"]
