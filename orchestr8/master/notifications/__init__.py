"""Send alerts by webhook and email when problems open and close."""
