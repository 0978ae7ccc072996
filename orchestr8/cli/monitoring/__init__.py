"""Hold what ships for Prometheus and Grafana; `orchestr8 monitoring` prints it."""
