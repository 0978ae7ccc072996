"""The objects of `orchestr8 database`, and the scripts that their pods run. Pure."""
