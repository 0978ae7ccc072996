"""Following and cancelling the operations that the leader runs, and waiting for rollouts."""
