"""The commands that install orchestr8, found or join a cluster, and leave it again."""
