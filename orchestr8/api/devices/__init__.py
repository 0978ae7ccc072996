"""Define the kinds by which devices are published, claimed and allocated."""
