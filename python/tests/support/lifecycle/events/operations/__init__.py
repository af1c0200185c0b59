"""Importing this package registers all operations on events."""

from . import catalog, deletion, labels, recording, recovery, rows, serving, tables, training

__all__ = ["catalog", "deletion", "labels", "recording", "recovery", "rows", "serving", "tables", "training"]
