"""Lookup of applications, Compose projects, rollouts and pods."""
