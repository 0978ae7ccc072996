"""The HorizontalPodAutoscaler controller, which scales workloads based on their metrics."""
