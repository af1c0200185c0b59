"""Stores data to back up, and creates, lists and waits for backups."""

from __future__ import annotations

import json
from typing import Any

import lightgbm
import numpy as np

from support.lake_tables import VIEW
from support.manual import Shell

LOCATION = "s3://lake/backups/cards"
KEY = "--backup-key-file backup.key"

STATUS = "covey backup schedule list"
# Each test requests its backups, so the cron expression must not add any.
RARELY = "--cron '0 0 29 2 *'"


def list_backups(shell: Shell, location: str = LOCATION) -> list[str]:
    return [each["backup"] for each in shell.json(f"covey backup list {location}")]


def wait_for_next_second(shell: Shell, backup: str) -> None:
    """Waits for the next second, in which a backup gets another name."""
    shell.wait_for(f"[[ $(date -u +%Y-%m-%dT%H-%M-%SZ) > {backup} ]] && echo later; true", "later")


def populate(shell: Shell) -> None:
    """Stores two payments and a model large enough for a multipart transfer."""
    shell.write("all.yaml", VIEW)
    shell.write(
        "rows.csv", "card_id,event_time,amount\nc1,2026-01-01T00:00:00Z,5\nc2,2026-01-01T00:00:00Z,7\n"
    )
    rows = np.random.default_rng(1).random((3000, 3))
    examples = lightgbm.Dataset(rows[:, :2], rows[:, 2], feature_name=["a", "b"])
    settings = {"num_leaves": 255, "min_data_in_leaf": 1, "verbose": -1, "num_threads": 1}
    lightgbm.train(settings, examples, 450).save_model(shell.directory / "model.txt")
    assert (shell.directory / "model.txt").stat().st_size > 8 << 20
    shell.run("covey apply -f all.yaml && covey feature push payments --file rows.csv")
    shell.run("covey model import large --file model.txt --alias champion")
    shell.run("covey deploy large --model large --alias champion")


def prediction(shell: Shell) -> float:
    return float(shell.json("covey predict large --raw --row a=0.3 b=0.6")[0]["prediction"])


def back_up(shell: Shell) -> Any:
    """Creates a backup. Each second can have only one."""
    shell.wait_for("covey backup create backups --output json > backup.json && echo done || true", "done")
    return json.loads((shell.directory / "backup.json").read_text())


def finished(shell: Shell, state: str = "ok") -> Any:
    """Waits for the state of the only schedule, and returns its status."""
    shell.wait_for(f"{STATUS} --output json || true", f'"state": "{state}"')
    (status,) = shell.json(STATUS)
    return status
