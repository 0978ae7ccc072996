"""Simulate a change by running the API, the controllers and the scheduler against a copy of the state.

route.py handles the request, scenarios.py applies the scenario to the copy, simulation.py runs the copy until it
settles, and outcome.py reports the differences.
"""
