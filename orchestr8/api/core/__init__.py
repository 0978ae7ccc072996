"""Core kinds that belong to no other subject: Namespace, ConfigMap, Secret, ServiceAccount and Event."""
