"""Versions of models are copied from one cluster to another."""

from __future__ import annotations

from typing import Any

from manual import Reader
from test_manual import start, write_flights

PREPARE = [
    "feature push origin_departures --file rows.csv",
    "feature push flight_outcomes --file outcomes.csv",
    "dataset build delays_2013 --service delays --spine-view flight_outcomes --label late"
    " --from 2013-01-01T00:00:00Z --until 2013-04-01T00:00:00Z",
    "train --dataset delays_2013 --algorithm logistic_regression --model delays --alias champion --wait",
    "model import delays --file model.txt --service delays",
]


def answers(reader: Reader, context: str, alias: str) -> list[Any]:
    """Predictions of the version with this alias in a cluster."""
    reader.type(f"covey deploy {alias} --model delays --alias {alias} --context {context}")
    reader.write("inputs.csv", "origin_departures__dep_delay_mean_3h\n-3.7\n14.1\n29\n")
    rows = reader.json(f"covey predict {alias} --raw --file inputs.csv --context {context}")
    return [each["prediction"] for each in rows]


def test_a_copy_is_made_once_and_predicts_identically(reader: Reader) -> None:
    del reader.environment["COVEY_ENDPOINT"]
    reader.environment["COVEY_CONTEXTS"] = str(reader.folder / "contexts.json")
    for number, name in [(2, "prod"), (1, "staging")]:
        start(reader, number, f"--data-dir {name} --init {name}")
        reader.type(f"covey login {name} --endpoint http://127.0.0.1:74{number - 1}0 < /dev/null")
    write_flights(reader)
    for words in ["apply -f definitions.yaml", *PREPARE]:
        reader.type(f"covey {words}")

    assert "`nowhere` does not exist" in reader.type("covey model copy delays --to nowhere", code=1)
    assert "delays@none" in reader.type("covey model copy delays@none --to prod", code=1)
    assert "covey apply" in reader.type("covey model copy delays --to prod", code=1)
    assert reader.json("covey model list --context prod") == []
    reader.type("covey apply -f definitions.yaml --context prod")

    imported = reader.json("covey model copy delays@2 --to prod --set-alias imported")
    copy = reader.json("covey model copy delays@champion --to prod --set-alias champion")
    again = reader.json("covey model copy delays@1 --to prod")
    created = [(each["version"], each["new"]) for each in (imported, copy, again)]
    assert created == [(1, True), (2, True), (2, False)]
    assert len(reader.json("covey model versions delays --context prod")) == 2
    copied_back = reader.json("covey model copy delays@2 --context prod --to staging")
    assert (copied_back["version"], copied_back["new"]) == (1, False)

    original = reader.json("covey model show delays@1")
    assert {"profile.json", "report.json"} < set(original["files"])
    for field in ("files", "inputs", "metrics", "service", "schema_versions"):
        assert copy[field] == original[field], field
    assert (copy["dataset"], copy["job"]) == ("staging/delays_2013@1", f"staging/{original['job']}")
    report = reader.json("covey model report delays@1")
    assert reader.json("covey model report delays@2 --context prod") == report | {"version": 2}
    reader.type("covey model alias set delays imported 2")
    for alias in ("champion", "imported"):
        assert answers(reader, "prod", alias) == answers(reader, "staging", alias)
