"""The `volume` command."""
