"""The `backup` command, for the cluster's state and the backup target."""
