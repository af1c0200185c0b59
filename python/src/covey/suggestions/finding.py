"""Runs the stages of a search on a history. It makes no requests."""

from __future__ import annotations

from dataclasses import dataclass, field

import numpy as np

from .budget import Budget
from .candidates import Candidate, Evaluator
from .examples import Examples, Task, choose_examples
from .history import NEVER, History
from .holdout import measure_gains
from .leaks import Leak, find_leaks
from .options import VALUE_TYPES, Options
from .roles import Roles, assign_roles, choose_groupings, with_pairs
from .selection import Selection
from .space import Space, window_lengths


@dataclass(frozen=True)
class Findings:
    """The outcome of a search."""

    gains: dict[Candidate, float] = field(default_factory=dict)
    leaks: dict[str, Leak] = field(default_factory=dict)
    # The reason for each column that no candidate used, unless it is a leak or the caller excluded it.
    skipped: dict[str, str] = field(default_factory=dict)
    task: Task | None = None
    candidates: int = 0
    training_rows: int = 0
    holdout_rows: int = 0


def find(history: History, options: Options, budget: Budget) -> Findings:
    """Selects features on the earlier examples, and keeps those that help on the later ones."""
    in_period = history.time >= (-NEVER if options.since is None else options.since)
    in_period &= history.time < (NEVER if options.until is None else options.until)
    examples = choose_examples(history, options.label, options.task, in_period)
    unchecked = {options.label, *options.stream.known, *options.trust}
    budget.report("checking for leaks", 0, 0)
    leaks = find_leaks(history, examples, [it for it in options.columns() if it not in unchecked])
    skipped = _skipped(history, options)
    unusable = {*skipped, *options.exclude, *(it for it, leak in leaks.items() if leak.is_excluded)}
    roles = _roles(history, examples, options, [it for it in options.columns() if it not in unusable])
    evaluator = Evaluator(history, examples.rows)
    windows = window_lengths(int(np.ptp(history.time[history.exists])), options.max_window)
    space = Space(roles, windows, evaluator, has_computed_features=options.has_computed_features)
    selection = Selection(space, evaluator, examples, budget)
    selection.run(options.max_features)
    gains = measure_gains(selection.chosen, examples, budget)
    holdout_rows = len(examples.rows) - examples.split
    return Findings(gains, leaks, skipped, examples.task, len(selection.tried), examples.split, holdout_rows)


def _skipped(history: History, options: Options) -> dict[str, str]:
    stream, reasons = options.stream, {}
    for column, kind in stream.types.items():
        if column in options.exclude or column in stream.known.values():
            continue
        if kind not in VALUE_TYPES:
            reasons[column] = f"it has the type {kind}"
        elif history.table[column].null_count == len(history.table):
            reasons[column] = "it is PII, and masked or empty" if column in stream.pii else "it is empty"
        elif column == options.label and column not in stream.known:
            reasons[column] = "windows over the label need its time in `known=`"
    return reasons


def _roles(history: History, examples: Examples, options: Options, columns: list[str]) -> Roles:
    stream = options.stream
    if options.keys is None:
        allowed = [it for it in columns if it not in stream.known and it not in stream.pii]
        groupings = choose_groupings(history, examples, allowed)
    else:
        groupings = with_pairs(history, examples, [it for it in options.keys if set(it) <= set(columns)])
    nominal = options.key_columns() + ([options.label] if examples.task == "multiclass" else [])
    roles = assign_roles(history, columns, groupings, stream.known, nominal)
    # A filter would copy a personal value into a definition, which is not masked.
    for column in stream.pii:
        roles.filters.pop(column, None)
    return roles
