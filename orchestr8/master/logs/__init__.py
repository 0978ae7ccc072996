"""Serve merged logs. route.py parses and authorizes; fan_out.py reads the logs of pods, and requests.py of proxies."""
