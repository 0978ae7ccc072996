"""Helpers, sample objects and fixtures that several test modules share."""
