"""The state machine that Raft replicates, and the views and plans that controllers work with."""
