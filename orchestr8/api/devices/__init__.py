"""Dynamic Resource Allocation: the kinds for publishing, claiming and allocating devices."""
