"""A single-line progress display for terminals and notebooks."""

from __future__ import annotations

import sys
from collections.abc import Callable
from typing import TypeAlias

from .display import printable

# A progress callback. It receives the stage, the completed amount and the maximum (0 if unknown).
ProgressCallback: TypeAlias = Callable[[str, int, int], None]

_WIDTH = 79


def progress_callback(requested: bool | ProgressCallback) -> ProgressCallback:
    """Selects the progress callback: the given function, a terminal or notebook display, or a no-op."""
    if callable(requested):
        return requested
    return _print_line if requested and has_display() else _ignore


def has_display() -> bool:
    """Whether a terminal or notebook would show progress."""
    return sys.stderr.isatty() or _is_notebook()


def _ignore(_label: str, _done: int, _total: int) -> None:
    pass


def _is_notebook() -> bool:
    shell = sys.modules.get("IPython")
    return bool(shell and "ZMQ" in type(shell.get_ipython()).__name__)


def _print_line(label: str, done: int, total: int) -> None:
    counter = f" {done} of {total}" if total else ""
    sys.stderr.write(f"\r{printable(label)}{counter}".ljust(_WIDTH))
    sys.stderr.flush()


def clear_progress(on_progress: ProgressCallback) -> None:
    """Clears the progress line when the work has finished."""
    if on_progress is _print_line:
        sys.stderr.write(f"\r{' ' * _WIDTH}\r")
        sys.stderr.flush()
