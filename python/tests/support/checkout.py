"""Generated payments, and an endpoint that decides on them, for the tests of replays."""

from __future__ import annotations

import numpy as np
import pandas as pd

import covey

# When serving begins. It is recent, so that a period before now can have all decisions.
LIVE = pd.Timestamp.now("UTC").floor("D") - pd.Timedelta(days=10)
PARAMETERS = {"n_estimators": 10, "num_leaves": 4}


def payments(count, start, hours, seed):
    """Payments of 12 cards in 4 shops, in order of time. Large ones are more often fraud."""
    random = np.random.default_rng(seed)
    seconds = np.sort(random.choice(hours * 3600, count, replace=False))
    amounts = random.integers(1, 400, count).astype(float)
    columns = {
        "payment": [f"p{seed}-{it:05}" for it in range(count)],
        "ts": (start + pd.to_timedelta(seconds, "s")).as_unit("us"),
        "card": [f"card-{it:02}" for it in random.integers(0, 12, count)],
        "shop": random.choice(["books", "food", "games", "travel"], count),
        "amount": amounts,
        "fraud": random.random(count) < (amounts / 400) ** 3,
    }
    return pd.DataFrame(columns)


def history():
    return payments(1500, LIVE - pd.Timedelta(hours=100), 100, seed=1)


def live(count=400, hours=20):
    return payments(count, LIVE, hours, seed=2)


def train(events, **parameters):
    features = [events["amount"], events.by("card").count("1h")]
    data = events.training_set(features, label="fraud", until=LIVE)
    return data.train(parameters=PARAMETERS | parameters)


def rules(events):
    return {"RISK": covey.prediction > 0.6, "VELOCITY": events.by("card").count("1h") > 3}


def outputs(decline_above=0.7):
    review = covey.when(covey.reasons.length() > 0, "review", "approve")
    return {"decision": covey.when(covey.prediction > decline_above, "decline", review)}


def deploy(client, name, **settings):
    """Stores the history as the events `NAME_payments`, and returns the endpoint `name`."""
    pii = settings.pop("pii", ())
    events = client.events(f"{name}_payments", history(), id="payment", time="ts", pii=pii)
    return train(events).deploy(name, rules=rules(events), outputs=outputs(), **settings)


def serve(endpoint, rows):
    """Scores and records payments, and returns the responses by ID."""
    served = endpoint.score(rows.drop(columns="fraud"), record=True, features=True).to_pandas()
    return served.set_index(rows.payment.to_numpy())


def by_id(frame):
    return frame.to_pandas().set_index("id").sort_index()


def lists(column):
    return [list(it) for it in column]
