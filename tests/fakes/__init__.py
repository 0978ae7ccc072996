"""In-memory implementations of external interfaces, for the simulation and the unit tests."""
