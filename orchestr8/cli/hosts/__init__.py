"""The commands that set up hosts, and operate the cluster that they form."""
