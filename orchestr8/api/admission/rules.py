"""Aliases for classes that have moved, so that imports written for version 0.1.0 keep working."""

from orchestr8.api.admission.webhooks import MatchCondition, RuleWithOperations

__all__ = ["MatchCondition", "RuleWithOperations"]
