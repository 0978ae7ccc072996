"""The steps of a release and of its undo. Each executes and describes itself, and a planner puts them in order."""
