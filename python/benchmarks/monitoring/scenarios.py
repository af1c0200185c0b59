"""The periods, models, faults and limits. They were fixed before tuning, and use no detector's results."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass
from itertools import permutations

import lightgbm
import numpy as np
import pandas as pd
from numpy.typing import NDArray
from scipy.optimize import brentq
from scipy.special import expit, logit
from sklearn.metrics import roc_auc_score

Floats = NDArray[np.float64]

AUC_LOSS_LIMIT = 0.02
ROLLOUT_DAYS_MIN, ROLLOUT_DAYS_MAX = 7, 28
EQUAL_MODELS = 4
WORSE = ("blind", "entity", "daily")
# The inputs that a `blind` candidate keeps: no aggregates and no weather.
STATIC_INPUTS = ("carrier", "origin", "dest", "distance", "seats", "store", "products", "amount", "hour")

FAULTS = ("times_100", "divided_by_100", "stuck", "nulls_30_percent")
# These are reported, but have no target.
SMALL_FAULTS = ("times_1.6", "nulls_10_percent")
FACTORS = {"times_100": 100.0, "divided_by_100": 0.01, "times_1.6": 1.609}
NULL_SHARES = {"nulls_30_percent": 0.3, "nulls_10_percent": 0.1}
# A model uses an input that has this share of its split gain.
GAIN_SHARE_MIN = 0.01
# A fault must be able to change this share of a day's values. Zero times 100 is not a fault.
CHANGED_SHARE_MIN = 0.5


@dataclass(frozen=True)
class Split:
    """Weeks since 1 January. Week 0 only fills the rolling windows."""

    monitored: range
    # The models of a rollout are trained on all earlier weeks.
    rollouts: range


SPLITS = {"tuning": Split(range(1, 18), range(7, 18)), "report": Split(range(18, 51), range(18, 51))}


@dataclass(frozen=True)
class Fold:
    """A model, the alternate weeks that it was trained on, and the weeks between them. Both have `score`."""

    model: lightgbm.Booster
    # Also has `held_out_score`, from a model that did not see the row's week.
    reference: pd.DataFrame
    held_out: pd.DataFrame

    def with_fault(self, fault: str) -> pd.DataFrame:
        """The held-out days, each with one random input broken, which the column `broken` names."""
        random = np.random.default_rng(list(fault.encode()))
        gains = pd.Series(self.model.feature_importance("gain"), self.model.feature_name())
        used = gains.index[gains >= GAIN_SHARE_MIN * gains.sum()]
        typical = {name: _typical(self.reference[name]) for name in used}
        days = []
        for _, day in self.held_out.groupby("day"):
            for name in map(str, random.permutation(used)):
                values = _broken(day[name], fault, typical[name], random)
                if values is not None:
                    days.append(day.assign(**{name: values}, broken=name))
                    break
        rows = pd.concat(days)
        return rows.assign(score=predict(self.model, rows))


def folds(traffic: pd.DataFrame, split: Split) -> Iterator[Fold]:
    """Even weeks are the reference of odd weeks and the reverse, so every day is held out once."""
    rows, names = _weeks(traffic, split.monitored), _inputs(traffic)
    for parity in (0, 1):
        is_reference = rows["day"] // 7 % 2 == parity
        reference, held_out = rows[is_reference], rows[~is_reference]
        model, scores = _train(reference, names, parity), np.zeros(len(reference))
        for part in range(3):
            is_part = (reference["day"] // 14 % 3 == part).to_numpy()
            scores[is_part] = predict(_train(reference[~is_part], names, part), reference[is_part])
        yield Fold(
            model,
            reference.assign(score=predict(model, reference), held_out_score=scores),
            held_out.assign(score=predict(model, held_out)),
        )


def candidates(traffic: pd.DataFrame, split: Split) -> pd.DataFrame:
    """Consecutive days, with the scores `champion`, `equal_N` and `worse_KIND`."""
    past, rows = _weeks(traffic, range(1, split.rollouts.start)), _weeks(traffic, split.rollouts)
    names, random = _inputs(traffic), np.random.default_rng(0)

    def trained(inputs: list[str], seed: int) -> Floats:
        return predict(_train(past.sample(frac=1, replace=True, random_state=seed), inputs, seed), rows)

    scores = {f"equal_{it}": trained(names, it + 1) for it in range(EQUAL_MODELS)}
    scores["champion"] = trained(names, 0)
    target = roc_auc_score(rows["label"], scores["champion"]) - 2 * AUC_LOSS_LIMIT
    entities, _ = pd.factorize(rows["entity"])
    start = logit(scores["equal_0"])
    errors = {
        "blind": logit(trained([it for it in names if it in STATIC_INPUTS], 9)) - start,
        "entity": random.normal(size=entities.max() + 1)[entities],
        "daily": random.normal(size=len(rows)) * random.exponential(size=366)[rows["day"]],
    }

    def excess(weight: float, error: Floats) -> float:
        return float(roc_auc_score(rows["label"], start + weight * error) - target)

    for kind in WORSE:
        weight = brentq(excess, 0, 3, args=(errors[kind],), xtol=1e-3)
        scores[f"worse_{kind}"] = expit(start + weight * errors[kind])
    return rows.assign(**scores)


def rollouts(split: Split) -> pd.DataFrame:
    """One rollout per kind and first day. Equal models take both roles, so that neither role is favored."""
    pairs = list(permutations(["champion", *(f"equal_{it}" for it in range(EQUAL_MODELS))], 2))
    days = range(7 * split.rollouts.start, 7 * split.rollouts.stop - ROLLOUT_DAYS_MAX + 1)
    trials = [("equal", day, *pairs[day % len(pairs)]) for day in days]
    trials += [(kind, day, "champion", f"worse_{kind}") for kind in WORSE for day in days]
    return pd.DataFrame(trials, columns=["kind", "day", "baseline", "candidate"])


def predict(model: lightgbm.Booster, rows: pd.DataFrame) -> Floats:
    """The probabilities of the positive class."""
    return np.asarray(model.predict(rows[model.feature_name()]), dtype=np.float64)


def _train(rows: pd.DataFrame, inputs: list[str], seed: int) -> lightgbm.Booster:
    settings = {"objective": "binary", "num_leaves": 15, "learning_rate": 0.15, "min_data_in_leaf": 100}
    settings |= {"feature_fraction": 0.7, "seed": seed, "deterministic": True, "force_col_wise": True}
    data = lightgbm.Dataset(rows[inputs], rows["label"])
    return lightgbm.train({**settings, "verbose": -1}, data, num_boost_round=40)


def _inputs(traffic: pd.DataFrame) -> list[str]:
    return [it for it in traffic.columns if it not in ("entity", "ts", "label")]


def _weeks(traffic: pd.DataFrame, weeks: range) -> pd.DataFrame:
    rows = traffic.assign(day=(traffic["ts"] - traffic["ts"].min().normalize()).dt.days)
    return rows[(rows["day"] // 7).isin(weeks)]


def _typical(values: pd.Series) -> float | str:
    return str(values.mode()[0]) if values.dtype == "category" else float(values.median())


def _broken(
    values: pd.Series, fault: str, typical: float | str, random: np.random.Generator
) -> pd.Series | None:
    """A day's values with a fault, or None if the fault does not apply to them."""
    if fault in NULL_SHARES:
        broken, changeable = values.mask(random.random(len(values)) < NULL_SHARES[fault]), values.notna()
    elif fault in FACTORS and values.dtype != "category":
        broken, changeable = values * FACTORS[fault], values.abs() > 0
    elif fault == "stuck" and values.nunique() > 1:
        broken, changeable = pd.Series(typical, values.index, dtype=values.dtype), values != typical
    else:
        return None
    return broken if changeable.mean() >= CHANGED_SHARE_MIN else None
