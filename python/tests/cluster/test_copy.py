"""Versions of models are copied from one cluster to another."""

from __future__ import annotations

from typing import Any

from support.launcher import start_in
from support.manual import Shell
from support.scenarios.flight_tutorial import write_flights

PREPARE = [
    "feature push origin_departures --file rows.csv",
    "feature push flight_outcomes --file outcomes.csv",
    "dataset build delays_2013 --service delays --spine-view flight_outcomes --label late"
    " --from 2013-01-01T00:00:00Z --until 2013-04-01T00:00:00Z",
    "train --dataset delays_2013 --algorithm logistic_regression --model delays --alias champion --wait",
    "model import delays --file model.txt --service delays",
]


def predictions(shell: Shell, context: str, alias: str) -> list[Any]:
    """Predictions of the version with this alias in a cluster."""
    shell.run(f"covey deploy {alias} --model delays --alias {alias} --context {context}")
    shell.write("inputs.csv", "origin_departures__dep_delay_mean_3h\n-3.7\n14.1\n29\n")
    rows = shell.json(f"covey predict {alias} --raw --file inputs.csv --context {context}")
    return [each["prediction"] for each in rows]


def test_a_copy_is_made_once_and_predicts_identically(shell: Shell) -> None:
    del shell.environment["COVEY_ENDPOINT"]
    shell.environment["COVEY_CONTEXTS"] = str(shell.directory / "contexts.json")
    for number, name in [(2, "prod"), (1, "staging")]:
        start_in(shell, number, f"--init {name}")
        shell.run(f"covey login {name} --endpoint http://127.0.0.1:74{number - 1}0 < /dev/null")
    write_flights(shell)
    for arguments in ["apply -f definitions.yaml", *PREPARE]:
        shell.run(f"covey {arguments}")

    assert "`nowhere` does not exist" in shell.run("covey model copy delays --to nowhere", code=1)
    assert "delays@none" in shell.run("covey model copy delays@none --to prod", code=1)
    assert "covey apply" in shell.run("covey model copy delays --to prod", code=1)
    assert shell.json("covey model list --context prod") == []
    shell.run("covey apply -f definitions.yaml --context prod")

    imported = shell.json("covey model copy delays@2 --to prod --set-alias imported")
    copy = shell.json("covey model copy delays@champion --to prod --set-alias champion")
    again = shell.json("covey model copy delays@1 --to prod")
    created = [(each["version"], each["new"]) for each in (imported, copy, again)]
    assert created == [(1, True), (2, True), (2, False)]
    assert len(shell.json("covey model versions delays --context prod")) == 2
    copied_back = shell.json("covey model copy delays@2 --context prod --to staging")
    assert (copied_back["version"], copied_back["new"]) == (1, False)

    original = shell.json("covey model show delays@1")
    assert {"profile.json", "report.json"} < set(original["files"])
    for field in ("files", "inputs", "metrics", "service", "schema_versions"):
        assert copy[field] == original[field], field
    assert (copy["dataset"], copy["job"]) == ("staging/delays_2013@1", f"staging/{original['job']}")
    report = shell.json("covey model report delays@1")
    assert shell.json("covey model report delays@2 --context prod") == report | {"version": 2}
    shell.run("covey model alias set delays imported 2")
    for alias in ("champion", "imported"):
        assert predictions(shell, "prod", alias) == predictions(shell, "staging", alias)
