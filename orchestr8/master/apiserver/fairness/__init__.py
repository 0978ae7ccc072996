"""Share a master's CPU time between clients, so that one client's flood of requests cannot starve the others.

Start at queues.py, which chooses the request that runs next.

See docs/development/design/fairness.md for the rationale.
"""
