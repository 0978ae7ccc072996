"""Admission control: default and validate an object, and run webhooks and policies, before it is stored.

Start at chain.py, which runs the steps in order. Add rules that depend on the cluster state or the user to checks.py.
"""
