"""Serve the merged logs of many pods: route.py reads and authorizes the request, fan_out.py asks the workers."""
