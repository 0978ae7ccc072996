"""Aliases for classes that have moved, so that imports written for version 0.1.0 keep working."""

from orchestr8.api.access.reviews import (
    BoundObjectReference,
    TokenRequest,
    TokenRequestSpec,
    TokenRequestStatus,
    TokenReview,
    TokenReviewSpec,
    TokenReviewStatus,
)

__all__ = [
    "BoundObjectReference",
    "TokenRequest",
    "TokenRequestSpec",
    "TokenRequestStatus",
    "TokenReview",
    "TokenReviewSpec",
    "TokenReviewStatus",
]
