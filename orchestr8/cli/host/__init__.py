"""Setup and removal of orchestr8 on this host: the binary, packages, units and roles."""
