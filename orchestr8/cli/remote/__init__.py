"""Make, extend, upgrade and destroy a cluster over ssh, for `orchestr8 cluster`."""
