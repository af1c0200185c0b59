"""Three means over windows for every flight of a year, as known at its scheduled departure: with polars and with DuckDB.

`make FLIGHTS FOLDER` writes the events and the examples, `polars FOLDER` and `duckdb FOLDER` read them, join and print the seconds, and
`compare FILE FOLDER` fails unless a training set of Covey has the same values. A window is made of running sums: the sum as of its
end, less the sum as of its beginning, which is rounded down as Covey does it.
"""

import sys
import time
from pathlib import Path

import duckdb
import polars as pl

MINUTE = 60_000_000
HOUR = 60 * MINUTE
# The key, the length of the window and the granularity of its start, in microseconds.
WINDOWS = {"origin": (3 * HOUR, 5 * MINUTE), "carrier": (24 * HOUR, HOUR), "tailnum": (7 * 24 * HOUR, HOUR)}
KEYS = [*WINDOWS, "at"]


def make(flights: str, folder: Path) -> None:
    """Writes a file of events for each key, and the examples."""
    scheduled = pl.col("time_hour").cast(pl.Datetime("us", "UTC")).dt.epoch("us") + pl.col("minute") * MINUTE
    rows = (
        pl.read_parquet(flights)
        .drop_nulls(["dep_delay", "tailnum"])
        .select(*WINDOWS, pl.col("dep_delay").cast(pl.Float64), at=scheduled)
        .with_columns(left=pl.col("at") + pl.col("dep_delay").cast(pl.Int64) * MINUTE)
    )
    for key in WINDOWS:
        # Several flights of a key may leave in the same minute; each is an event of its own.
        number = pl.int_range(pl.len()).over(key, "left")
        events = rows.select(key, "dep_delay", event_time=moment(pl.col("left") + number))
        events.sort("event_time").write_parquet(folder / f"{key}.parquet")
    rows.select(*WINDOWS, at=moment(pl.col("at"))).write_parquet(folder / "examples.parquet")


def moment(micros: pl.Expr) -> pl.Expr:
    """Microseconds since the epoch as a timestamp."""
    return micros.cast(pl.Datetime("us", "UTC"))


def with_polars(folder: Path) -> pl.DataFrame:
    """Joins with `join_asof`, which takes the last event before a timestamp."""
    examples = pl.read_parquet(folder / "examples.parquet").with_columns(pl.col("at").dt.epoch("us"))
    for key, (length, step) in WINDOWS.items():
        events = pl.read_parquet(folder / f"{key}.parquet").sort("event_time")
        sums = events.select(
            key,
            pl.col("event_time").dt.epoch("us"),
            total=pl.col("dep_delay").cum_sum().over(key),
            count=pl.int_range(1, pl.len() + 1).over(key),
        )
        begin = (pl.col("at") - length) // step * step
        for name, bound in (("until", pl.col("at")), ("before", begin)):
            examples = examples.with_columns(bound=bound).sort("bound")
            known = sums.rename({"total": f"{name}_total", "count": f"{name}_count"})
            examples = examples.join_asof(
                known, left_on="bound", right_on="event_time", by=key, allow_exact_matches=False, check_sortedness=False
            ).drop("event_time")
        total = pl.col("until_total").fill_null(0) - pl.col("before_total").fill_null(0)
        count = pl.col("until_count").fill_null(0) - pl.col("before_count").fill_null(0)
        mean = pl.when(count > 0).then(total / count)
        examples = examples.with_columns(mean.alias(f"mean_{key}")).drop("^(until|before)_.*$", "bound")
    return examples


def with_duckdb(folder: Path) -> pl.DataFrame:
    """The same with ASOF joins."""
    joins, means = [], []
    for key, (length, step) in WINDOWS.items():
        events = f"""(SELECT {key}, epoch_us(event_time) AS moment, sum(dep_delay) OVER (PARTITION BY {key} ORDER BY event_time) AS total,
            count(*) OVER (PARTITION BY {key} ORDER BY event_time) AS number FROM '{folder}/{key}.parquet')"""
        begin = f'(e."at" - {length}) // {step} * {step}'
        for name, bound in (("until", 'e."at"'), ("before", begin)):
            joins.append(
                f"ASOF LEFT JOIN {events} {name}_{key} ON e.{key} = {name}_{key}.{key} AND {bound} > {name}_{key}.moment"
            )
        difference = "coalesce(until_{0}.{1}, 0) - coalesce(before_{0}.{1}, 0)"
        total, number = difference.format(key, "total"), difference.format(key, "number")
        means.append(f"CASE WHEN {number} > 0 THEN ({total}) / ({number}) END AS mean_{key}")
    examples = f"""(SELECT * REPLACE (epoch_us("at") AS "at") FROM '{folder}/examples.parquet')"""
    query = f"SELECT e.*, {', '.join(means)} FROM {examples} e {' '.join(joins)}"
    duckdb.sql("SET enable_progress_bar = false")
    return duckdb.sql(query).pl()


def compare(file: str, folder: Path) -> None:
    """Compares row by row; flights of one aircraft at one timestamp have equal values."""
    found = pl.read_parquet(file).with_columns(pl.col("at").dt.epoch("us"))
    means = {f"by_{key}__dep_delay_mean_{text}": f"mean_{key}" for key, text in zip(WINDOWS, ("3h", "1d", "7d"))}
    found = found.rename(means).select(*KEYS, *means.values()).sort(KEYS)
    expected = pl.read_parquet(folder / "joined.parquet").select(found.columns).sort(KEYS)
    if not found.equals(expected):
        differs = pl.any_horizontal(found[name].ne_missing(expected[name]) for name in means.values())
        sys.exit(f"of {len(expected)} rows differ:\n{found.filter(differs)}\n{expected.filter(differs)}")


def main() -> None:
    """See above."""
    task, *files, directory = sys.argv[1], *sys.argv[2:-1], Path(sys.argv[-1])
    if task == "make":
        make(*files, directory)
    elif task == "compare":
        compare(*files, directory)
    else:
        join = {"polars": with_polars, "duckdb": with_duckdb}[task]
        start_time = time.perf_counter()
        join(directory).write_parquet(directory / "joined.parquet")
        print(time.perf_counter() - start_time)


if __name__ == "__main__":
    main()
