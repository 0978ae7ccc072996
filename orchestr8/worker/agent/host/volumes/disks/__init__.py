"""Volumes of the class ``disk``: one file system for each volume, with a size limit and snapshots."""
