"""The Prometheus rules and Grafana dashboard that `orchestr8 monitoring` prints."""
