"""Re-export classes that have moved, for programs that import them from here as in version 0.1.0."""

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
