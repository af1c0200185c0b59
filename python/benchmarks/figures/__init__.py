"""Records benchmark results and generates their tables. See docs/benchmarks/method.md."""
