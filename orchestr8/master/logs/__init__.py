"""Serve the merged logs of many pods. route.py parses and authorises requests; fan_out.py reads from workers."""
