"""Transformations match DuckDB, and agree across online reads, training sets and model inputs."""

from __future__ import annotations

import json
import math
from pathlib import Path

import numpy as np
import pandas as pd
import pyarrow as pa
import pyarrow.parquet as pq
import pytest
from support import environments
from support.launcher import enable_auth
from support.manual import Shell, block

import covey

DUCKDB = "duckdb==2.0.1"
ROWS = 300
EXPRESSION_LIST = """
i + j; i - j * 3; i / j; i % j; -i; x + i; x * y - 1.5e0; x / y; x % y; i * 9223372036854775807;
abs(i); abs(x); sign(i); sign(x); round(x); round(x, 1); round(x * 100, -1); floor(x); ceil(x);
sqrt(x); exp(x); ln(x); log10(x); log2(x); power(x, j); sin(x); cos(x); atan2(x, y);
asin(x / 3); acos(x / 3); radians(x);
i = j; i != x; x < y; x >= i; s > t; b and c; b or c; not b; b = c;
i between j and 2; x not between -1 and y; i in (1, j, 3); s not in ('a', t);
x is null; s is not null; i is distinct from j; s is not distinct from t;
case when b then i when c then x end; case i when 1 then s when j then t else 'other' end;
coalesce(i, x, 0); nullif(i, j); least(i, j, x); greatest(s, t);
s || '-' || t; upper(s); lower(s); length(s); starts_with(s, t); ends_with(s, t); contains(s, t);
substring(s, 2); substring(s, 2, 3); split_part(s, '@', 2); split_part(s, '.', -1);
epoch(m); year(m); month(m); day(m); hour(m); minute(m); dayofweek(m); extract(hour from m);
cast(x as bigint); cast(b as bigint); i::double; cast(s as double); cast(i as varchar); b::varchar;
trim(s); ltrim(s, t); rtrim(s, t); trim(s, t); left(s, i); right(s, i);
lpad(s, (i * 3)::int, t); rpad(s, (i * 3)::int, t);
replace(s, t, 'xy'); reverse(s); strpos(s, t); concat(s, '-', t); levenshtein(s, t);
s like '%' || t; s like '%.%_c'; s not like '_'; s ilike 'é%E'; s like '%' || t || '%r_';
second(m); quarter(m); week(m); dayofyear(m); isodow(m); isoyear(m); date_part('doy', m);
week(make_date(2020 + i, 1, j + 1)); isoyear(make_date(2020 + i, 12, 27 + j)); epoch(last_day(m));
epoch(to_timestamp(x)); epoch(m + interval 3 days); epoch(m - interval '1 month 36 hours');
epoch(interval (i) year + m); epoch(make_date(2024, 1, 31) + interval (i) months);
m > timestamp '1999-12-31 23:00:00'; date_diff('day', date '2025-12-24', m);
epoch(m at time zone 'UTC' at time zone 'America/New_York');
hour(m at time zone 'UTC' at time zone case when b then 'Asia/Kolkata' else 'Australia/Sydney' end)
"""
UNITS = ["year", "quarter", "month", "week", "day", "hour", "minute", "second", "millisecond"]
EXPRESSIONS = [each.strip() for each in EXPRESSION_LIST.split(";")]
EXPRESSIONS += [f"epoch(date_trunc('{unit}', m))" for unit in UNITS]
EXPRESSIONS += [f"date_diff('{unit}', m, m + interval (i * 100003) seconds)" for unit in UNITS]
DUCKDB_SCRIPT = """
import duckdb, json
for expression in json.load(open("expressions.json")):
    rows = duckdb.sql(f"select try({expression}) from 'rows.parquet'").fetchall()
    print(json.dumps([value for (value,) in rows]))
"""


def random_rows() -> pa.Table:
    """Values of every type, a seventh of them missing."""
    random = np.random.default_rng(3)
    strings = ["", "a", "Zoë@example.org", "a.b.c", " 12.5", "ÉCOLE", "org", "7"]
    timestamps = random.integers(-(10**16), 10**16, ROWS).astype("datetime64[us]")
    columns = {
        **{name: random.integers(-4, 5, ROWS) for name in "ij"},
        **{name: np.round(random.normal(0, 3, ROWS) * 4) / 4 for name in "xy"},
        **{name: random.choice(strings, ROWS) for name in "st"},
        **{name: random.random(ROWS) < 0.5 for name in "bc"},
        "m": timestamps,
    }
    return pa.table(
        {name: pa.array(values, mask=random.random(ROWS) < 1 / 7) for name, values in columns.items()}
    )


@pytest.mark.full
def test_every_function_matches_duckdb(client: covey.Client, shell: Shell) -> None:
    rows = random_rows()
    pq.write_table(rows, shell.directory / "rows.parquet")
    shell.write("expressions.json", json.dumps(EXPRESSIONS))
    shell.write("evaluate.py", DUCKDB_SCRIPT)
    responses = shell.run(f"{environments.cached('duckdb', [DUCKDB])} evaluate.py").splitlines()
    client.apply(
        covey.FeatureService(
            name="calculator",
            request={
                "i": "int64",
                "j": "int64",
                "x": "float64",
                "y": "float64",
                "s": "string",
                "t": "string",
                "b": "bool",
                "c": "bool",
                "m": "timestamp",
            },
            transformations={f"e{number}": text for number, text in enumerate(EXPRESSIONS)},
        )
    )
    result = client.features("calculator", rows)
    for number, (expression, response) in enumerate(zip(EXPRESSIONS, responses, strict=True)):
        reference = [
            None if isinstance(it, float) and not math.isfinite(it) else it for it in json.loads(response)
        ]
        assert any(it is not None for it in reference), expression
        # The last bit of a function such as `exp` differs between libraries.
        expected = [pytest.approx(it, rel=1e-15, abs=0) if isinstance(it, float) else it for it in reference]
        assert result[f"e{number}"].to_pylist() == expected, expression


def declare(client: covey.Client, *, pii: bool) -> pd.DataFrame:
    """Declares and pushes the labeled payments that the documented service reads."""
    windows = [("count", "1h"), ("count", "1d"), ("mean", "30d")]
    client.apply(
        covey.Entity(name="card", join_keys={"card_id": "string"}),
        covey.FeatureView(
            name="card_payments",
            entity="card",
            columns=[covey.Column("amount", "float64", pii=pii), covey.Column("fraud", "bool")],
            aggregates=[covey.Aggregate("amount", function, window) for function, window in windows],  # type: ignore[arg-type]
        ),
    )
    random = np.random.default_rng(5)
    amounts = random.gamma(2.0, 20.0, ROWS)
    times = pd.date_range("2026-01-01", periods=ROWS, freq="10min", tz="UTC")
    cards = [f"c{card}" for card in random.integers(0, 5, ROWS)]
    payments = pd.DataFrame({"card_id": cards, "event_time": times, "amount": amounts, "fraud": amounts > 70})
    client.push("card_payments", payments)
    return payments


def apply_documented_service(client: covey.Client, shell: Shell) -> None:
    assert client.node
    shell.environment["COVEY_ENDPOINT"] = f"http://{client.node.endpoint}"
    shell.write(
        "fraud.yaml",
        block("docs/guides/read-features.md#on-demand-transformations", "yaml", "kind: FeatureService"),
    )
    shell.run("covey apply -f fraud.yaml")
    assert shell.json("covey apply -f fraud.yaml --dry-run")[0]["change"] == "unchanged"
    spine = covey.Spine(view="card_payments", since="2026-01-01", until="2026-02-01")
    client.apply(covey.Dataset(name="frauds", service="fraud", spine=spine, label="fraud"))


def test_training_and_online_features_are_bit_identical(tmp_path: Path, shell: Shell) -> None:
    with covey.start(tmp_path / "node") as client:
        payments = declare(client, pii=False)
        apply_documented_service(client, shell)
        computed = ["burst", "unusual", "at_night"]
        online = client.features("fraud", payments, as_of="event_time").to_pandas()
        pd.testing.assert_frame_equal(
            client.dataset("frauds").to_pandas()[computed], online[computed], check_exact=True
        )
        counts = [online[f"card_payments__amount_count_{window}"].astype(float) for window in ("1h", "1d")]
        np.testing.assert_array_equal(online["burst"].astype(float), counts[0] / counts[1])
        assert set(payments["event_time"][online["at_night"].astype(bool).to_numpy()].dt.hour) <= {
            1,
            2,
            3,
            4,
            5,
        }
        assert online["at_night"].any()

        inputs = [name for name in online.columns if name == "amount" or "__" in name]
        training = {
            "dataset": "frauds",
            "algorithm": "logistic_regression",
            "model": "risk",
            "alias": "champion",
        }
        client.apply(
            covey.Training(id="first", exclude=inputs, **training),  # type: ignore[arg-type]
            covey.Deployment(name="risk", model="risk", alias="champion"),
        )
        request = {"card_id": ["c1", "c1"], "amount": [5.0, 500.0]}
        low, high = client.predict("risk", request, as_of="2026-01-03")["prediction"].to_pylist()
        assert low < 0.5 < high
        unused = [each["feature"] for each in shell.json("covey feature usage --unused")]
        assert unused == ["amount", "fraud"]
        assert shell.json("covey sql 'select count(burst) as n from datasets.frauds'") == [
            {"n": online["burst"].count()}
        ]


def test_an_invalid_definition_is_rejected_when_it_is_declared(tmp_path: Path) -> None:
    with covey.start(tmp_path / "node") as client:
        declare(client, pii=False)

        def service(**transformations: str) -> None:
            views = [covey.Selection("card_payments")]
            client.apply(covey.FeatureService(name="all", views=views, transformations=transformations))

        for transformations, reason in [
            (
                {"a": "card_payments.fraud + 1"},
                r"transformations\[0\].expression.*does not take \(bool, int64\)",
            ),
            ({"a": "b", "b": "1"}, "`b` is no feature of the service"),
            ({"a": "1 +"}, r"transformations\[0\].expression"),
            ({"card_id": "1"}, "it is int64, but the join key `card_id` is string"),
        ]:
            with pytest.raises(covey.InvalidError, match=reason):
                service(**transformations)
        service(twice="2 * card_payments__amount_count_1h")
        columns = [covey.Column("amount", "float64"), covey.Column("fraud", "bool")]
        with pytest.raises(
            covey.InvalidError, match="transformation `twice` of feature service `all` would break"
        ):
            client.apply(
                covey.FeatureView(
                    name="card_payments",
                    entity="card",
                    columns=columns,
                    aggregates=[covey.Aggregate("amount", "mean", "30d")],
                )
            )


def test_transformations_do_not_leak_pii(tmp_path: Path, shell: Shell) -> None:
    with covey.start(tmp_path / "node") as client:
        payments = declare(client, pii=True).tail(3)
        apply_documented_service(client, shell)
        assert client.node
        tokens = enable_auth(client, ann="scientist")
        ann, root = (covey.connect(client.node.endpoint, token=tokens[name]) for name in ("ann", "root"))
        with ann, root:
            results = {
                caller: caller.features("fraud", payments, as_of="event_time").to_pandas()
                for caller in (ann, root)
            }
            for name, is_visible in [("burst", True), ("unusual", False), ("at_night", False)]:
                assert (results[ann][name].count(), results[root][name].count()) == (3 * is_visible, 3), name
            root.apply(covey.FeatureService(name="fraud", request={"amount": "float64"}))
        shell.environment["COVEY_TOKEN"] = tokens["ann"]
        assert "unusual" in shell.run("covey sql 'select unusual from datasets.frauds'", code=1)
        counts = shell.json(
            "covey sql 'select count(*) as n, count(amount) as seen from history.card_payments'"
        )
        assert counts == [{"n": ROWS, "seen": 0}]
