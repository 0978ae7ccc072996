"""Turn a release's request into a plan (applications/plan.py). A planner changes nothing that serves."""
