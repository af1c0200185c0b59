"""Measures the loss that the retraining loop serves on real traffic. See docs/benchmarks/monitoring.md."""
