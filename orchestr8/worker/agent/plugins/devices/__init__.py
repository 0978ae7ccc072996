"""Gives containers the devices of device plugins and DRA plugins."""
