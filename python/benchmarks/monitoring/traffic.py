"""A year of requests from two real datasets: `entity`, `ts` in local time, `label`, and model inputs."""

from __future__ import annotations

import numpy as np
import pandas as pd
from suggest import tasks

NEW_YORK = pd.Timedelta(hours=-5)


def flights() -> pd.DataFrame:
    """Flights that arrived, with the weather and recent delays. The entity is the aircraft."""
    events = tasks.flights().dropna(subset="label").reset_index(drop=True)
    rows = events[["carrier", "origin", "dest", "day_of_week", "hour", "distance", "seats", *tasks.WEATHER]]
    for name, key, window in [
        ("plane", "tailnum", "7D"),
        ("carrier", "carrier", "24h"),
        ("origin", "origin", "3h"),
    ]:
        count, mean = rolling(events, key, "dep_delay", "departed_at", window)
        rows = rows.assign(**{f"{name}_flights": count, f"{name}_delay": mean})
    return _requests(rows, events["tailnum"], events["ts"] + NEW_YORK, events["label"])


def baskets() -> pd.DataFrame:
    """Grocery checkouts, with recent spending. The entity is the household."""
    events = tasks.baskets().reset_index(drop=True)
    rows = events[["products", "amount", "discount", "coupons"]].assign(
        store="s" + events["store_id"].astype(str),
        day_of_week=events["ts"].dt.day_name(),
        hour=events["ts"].dt.hour,
    )
    for name, key, window in [
        ("week", "household_id", "7D"),
        ("recent", "household_id", "2D"),
        ("store", "store_id", "7D"),
    ]:
        count, mean = rolling(events, key, "amount", "ts", window)
        rows = rows.assign(**{f"{name}_baskets": count, f"{name}_amount": mean})
    return _requests(rows, events["household_id"], events["ts"], events["label"])


def rolling(
    events: pd.DataFrame, key: str, value: str, known: str, window: str
) -> tuple[pd.Series, pd.Series]:
    """The count and mean of a key's values that became known in the window before each event."""
    times, known_at, values = (events[it].to_numpy() for it in ("ts", known, value))
    counts, sums = np.zeros(len(events)), np.zeros(len(events))
    for positions in events.groupby(key).indices.values():
        order = np.asarray(positions)[known_at[positions].argsort()]
        first = known_at[order].searchsorted(times[order] - pd.Timedelta(window).to_timedelta64())
        last = known_at[order].searchsorted(times[order])
        totals = np.append(0.0, values[order].cumsum())
        counts[order], sums[order] = last - first, totals[last] - totals[first]
    return pd.Series(counts), pd.Series(sums) / pd.Series(counts)


def _requests(inputs: pd.DataFrame, entity: pd.Series, ts: pd.Series, label: pd.Series) -> pd.DataFrame:
    numeric = inputs.select_dtypes("number").columns
    inputs = inputs.astype({it: "float64" if it in numeric else "category" for it in inputs.columns})
    return inputs.assign(entity=entity.astype(str), ts=ts, label=label.astype("float64"))


DATASETS = {"flights": flights, "baskets": baskets}
