"""Importing this package registers all operations."""

from . import catalog, deletion, recovery, rows, serving, training

__all__ = ["catalog", "deletion", "recovery", "rows", "serving", "training"]
