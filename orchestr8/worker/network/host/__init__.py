"""Checks and fixes for host settings, such as firewall rules, that would block pod traffic."""
