"""The scheduler, which filters and scores nodes for pending pods, and preempts other pods if none fits."""
