"""More small writes than a log can apply. A fail point makes each entry take 50 ms."""

import pandas as pd
import pytest
from sklearn.linear_model import LinearRegression
from support.floods import flood, served, shed
from support.launcher import wait_until
from support.zoo.runner import predict

import covey

pytestmark = pytest.mark.long

START_MICROS = 1_767_225_600_000_000
AMOUNTS = pd.DataFrame({"amount": [1.0, 2.0]})


@pytest.fixture(scope="module")
def client(tmp_path_factory):
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("FAILPOINTS", "apply::entry=sleep(50)")
        with covey.start(tmp_path_factory.mktemp("writes") / "node", timeout=60) as client:
            client.apply(covey.Entity("card", {"card_id": "string"}))
            client.apply(covey.FeatureService(name="amounts", request={"amount": "float64"}))
            model = LinearRegression().fit(AMOUNTS, [2.0, 4.0])
            client.log_model(model, name="double", alias="live", service="amounts", example=AMOUNTS)
            client.apply(covey.Deployment(name="double", model="double", alias="live"))
            predict(client, "double", AMOUNTS)
            yield client


def payment(number):
    values = {
        "card_id": {"stringValue": "c1"},
        "amount": {"float64Value": number},
        "event_time": {"timestampMicros": START_MICROS + number},
    }
    return {"columns": [{"name": name, "values": [value]} for name, value in values.items()]}


@pytest.mark.parametrize(
    ("view", "path", "fields"),
    [
        ("pushed", "/covey.v1.Features/Push", {"view": "pushed"}),
        ("recorded", "/covey.v1.Serving/Predict", {"deployment": "double", "record": "recorded"}),
    ],
)
def test_some_writes_are_shed_without_effect_and_the_others_are_stored(client, view, path, fields):
    client.apply(covey.FeatureView(view, "card", [covey.Column("amount", "float64")]))
    with flood(client, path, lambda number: fields | {"rows": payment(number)}) as replies:
        wait_until(lambda: shed(replies))
        before = len(served(replies))
        wait_until(lambda: len(served(replies)) > before + 30)
        plain = client.predict("double", AMOUNTS).to_pandas()
    assert plain["prediction"].tolist() == pytest.approx([2.0, 4.0])
    stored = set(client.history(view).to_pandas()["amount"])
    assert {it.number for it in served(replies)} <= stored
    assert not {it.number for it in shed(replies)} & stored
