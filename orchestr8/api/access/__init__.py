"""Authentication and authorization kinds: roles, reviews, tokens and certificates."""
