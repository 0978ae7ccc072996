"""The commands that change the masters' membership and address, and recover a lost quorum."""
