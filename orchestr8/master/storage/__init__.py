"""Volumes, from a claim to its data on the nodes and in the backup target.

provisioning/ gives a claim its volume. snapshots/, backups/, recovery/, replication/ and trash/ keep copies of the
data, which transfer/ and master/past/ bring back, using access/. health/ reports on all of them. jobs.py lists the work
that the leader runs through master/operations/.
"""
