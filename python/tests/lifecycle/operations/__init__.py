"""Importing this package registers all operations."""

from . import catalog, deletion, rows, serving, training

__all__ = ["catalog", "deletion", "rows", "serving", "training"]
