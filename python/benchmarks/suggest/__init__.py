"""Compares `Events.suggest` with featuretools. See docs/benchmarks/training.md."""
