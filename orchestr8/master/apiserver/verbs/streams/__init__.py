"""Long-running connections between clients and pods: logs, exec, attach and port-forward.

They all use the connection from the pod's worker to a master (master/nodes/sessions.py), so any master can serve them.
"""
