"""Columns of every Arrow type, their expected stored values, and the routes into and out of a view."""
