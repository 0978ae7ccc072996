"""The agent, which corresponds to the kubelet: it runs the assigned pods and reports their status."""
