"""Identities, service account tokens, and the stored record of revocations and CA rotations."""
