"""orchestr8's files on this host: the binary, packages, units and credentials."""
