"""Makes runs with ten metrics each in the database of an MLflow server: `fill.py DATABASE EXPERIMENT FIRST END`."""

import sys

import sqlalchemy

NUMBERS = "WITH RECURSIVE numbers(n) AS (SELECT {first} UNION ALL SELECT n + 1 FROM numbers WHERE n + 1 < {end})"
RUNS = """INSERT INTO runs (run_uuid, name, source_type, user_id, status, start_time, lifecycle_stage, artifact_uri, experiment_id)
{numbers} SELECT 'sweep' || CAST(n AS VARCHAR(20)), 'r' || CAST(n AS VARCHAR(20)), 'UNKNOWN', 'bench', 'RUNNING',
{begun} + n, 'active', 'mlflow-artifacts:/sweep', {experiment} FROM numbers"""
TAGS = """INSERT INTO tags (key, value, run_uuid)
{numbers} SELECT 'mlflow.runName', 'r' || CAST(n AS VARCHAR(20)), 'sweep' || CAST(n AS VARCHAR(20)) FROM numbers"""
METRICS = """INSERT INTO latest_metrics (key, value, timestamp, step, is_nan, run_uuid)
{numbers}, metrics(m) AS (SELECT 0 UNION ALL SELECT m + 1 FROM metrics WHERE m < 9)
SELECT 'm' || CAST(m AS VARCHAR(20)), CAST(value - value / 100003 * 100003 AS DOUBLE PRECISION) / 100003,
{begun} + n, 0, {no}, 'sweep' || CAST(n AS VARCHAR(20))
FROM (SELECT n, m, n * 7919 + m * 104729 AS value FROM numbers CROSS JOIN metrics) AS points"""
# The time at which the first run began, in milliseconds, as in `requests.rs`.
START_TIME_MS = 1_700_000_000_000


def main() -> None:
    database, experiment, first, end = sys.argv[1:]
    engine = sqlalchemy.create_engine(database)
    numbers = NUMBERS.format(first=int(first), end=int(end))
    has_booleans = engine.dialect.name == "postgresql"
    with engine.begin() as connection:
        for statement in (RUNS, TAGS, METRICS):
            no = "false" if has_booleans else 0
            text = statement.format(numbers=numbers, begun=START_TIME_MS, experiment=int(experiment), no=no)
            connection.exec_driver_sql(text)
        if has_booleans:
            # What its own housekeeping does a minute after so many new rows.
            connection.exec_driver_sql("ANALYZE")


if __name__ == "__main__":
    main()
