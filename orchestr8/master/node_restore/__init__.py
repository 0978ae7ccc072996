"""The operation that restores everything that a lost host held, on the other nodes."""
