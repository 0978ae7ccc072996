from tests.simulation.combinations import rewinds  # noqa: F401 - it registers its actions
