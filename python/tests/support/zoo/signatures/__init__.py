"""Seeded combinations of a wrapper, input types, a null style, an example size, a route and an output."""
