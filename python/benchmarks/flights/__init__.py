"""Benchmarks on real flights. See docs/benchmarks/flights.md."""
