"""Serve the merged logs of many pods. route.py parses and authorizes requests; fan_out.py reads from workers."""
