"""The `certificate` command: the cluster's CA, and ACME."""
