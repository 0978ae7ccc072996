"""The worker role: the agent, the Podman runtime, the pod network and DNS. Start at main.py."""
