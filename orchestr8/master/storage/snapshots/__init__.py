"""Kubernetes' VolumeSnapshot API for volumes of the class ``disk``, and the requests that it sends to nodes."""
