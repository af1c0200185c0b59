"""Selects and runs the tests of the `make test` targets. See docs/internals/testing.md."""
