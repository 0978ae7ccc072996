"""The masters' side of the trash in which nodes keep deleted and replaced volume data."""
