"""The commands that report the cluster's health: `status`, `doctor`, `notify` and `monitoring`."""
