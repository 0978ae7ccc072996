"""Tests of clients against a full cluster: unmodified kubectl, the Python client and our CLI."""
