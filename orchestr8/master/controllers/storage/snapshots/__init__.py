"""Kubernetes' VolumeSnapshot API for volumes of the class ``disk``."""
