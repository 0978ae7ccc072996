"""The audit log: writing it, and searching it across masters. apiserver/audit.py builds the entries."""
