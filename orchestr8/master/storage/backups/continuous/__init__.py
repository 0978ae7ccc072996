"""Backs up the volumes of each application together, soon after they change.

``watcher`` records changes, ``groups`` and ``pace`` decide what is due, and ``run`` leads the nodes through a backup.
"""
