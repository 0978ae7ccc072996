"""The set of masters: founding a cluster, changing its members and recovering from a lost quorum."""
