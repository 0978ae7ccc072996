"""Replacing and moving the data of claims: where it goes, and how it gets there."""
