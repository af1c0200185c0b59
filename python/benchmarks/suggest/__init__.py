"""Compares `Events.suggest` with featuretools. See docs/benchmarks/suggestions.md."""
