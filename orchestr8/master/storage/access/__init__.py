"""Reaching a volume's data: the node that serves it, the streams to that node, and the volume's lock."""
