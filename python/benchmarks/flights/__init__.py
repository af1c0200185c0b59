"""Benchmarks on real flights. See docs/benchmarks/training.md."""
