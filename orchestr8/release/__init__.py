"""Read, check and place releases: the one signed file that holds the program, and its trees on a host."""
