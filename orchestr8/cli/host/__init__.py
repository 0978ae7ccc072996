"""Set up this host and take it down again: the program, packages, units and roles."""
