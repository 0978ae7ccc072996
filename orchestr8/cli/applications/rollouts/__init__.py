"""The `rollout` and `rollback` commands."""
