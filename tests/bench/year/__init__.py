"""A year on one small host, compressed: ``make bench ONLY=year``. See docs/development/benchmarks.md."""
