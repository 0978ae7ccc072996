"""The leader's requests to nodes to grow and clone volumes, and to create and delete snapshots."""
