"""Tests of the commands for replicated volumes."""
