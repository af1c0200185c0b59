"""Follows a table whose rows are identified by their join key, and which may also be a stored stream."""

from __future__ import annotations

import random
from dataclasses import replace
from datetime import datetime, timezone

import covey
from support.launcher import eventually

from ..definitions import SHOP
from ..delta import DeltaTable
from ..invariants import check_table
from ..project import ACCOUNT, KEYS, Project
from ..reference import Account, Table
from ..registry import operation


@operation(2, when=lambda state: state.is_declared and not state.table)
def follow_table(project: Project, choice: int) -> None:
    """The first snapshot is known since its event time."""
    rows = {key: Account(key, next(project.numbers)) for key in KEYS[:2]}
    table = Table(choice % 2 == 1, rows, {project.timestamp(0): {}, project.timestamp(1): rows})
    files = _files(project)
    files.create(rows)
    views = _views(project, table)
    features = {project.table: "credit", project.credits: "total"}
    project.client.apply(
        *views,
        covey.FeatureService(
            name=project.table, views=[covey.Selection(each.name, [features[each.name]]) for each in views]
        ),
        covey.Source(
            name=project.table, view=project.table, address=str(files.directory), mode="follow", every="1s"
        ),
    )
    project.state.table = table
    _wait_for(project, table, rows)


@operation(3, when=lambda state: state.table)
def change_table(project: Project, choice: int) -> None:
    """Inserts, updates or deletes some accounts in one commit, or recreates the table with those changes."""
    table, generator = project.state.table, random.Random(choice)  # noqa: S311 (test data)
    assert table
    rows = dict(table.rows)
    for key in generator.sample(KEYS, generator.choice((1, 2))):
        if key in rows and generator.random() < 1 / 3:
            del rows[key]
        else:
            rows[key] = Account(generator.choice(KEYS), next(project.numbers))
    if choice % 4 == 3:
        _files(project).create(rows)
    else:
        _files(project).change(table.rows, rows)
    _wait_for(project, table, rows)


def _wait_for(project: Project, table: Table, rows: dict[int, Account]) -> None:
    """A change is created when it is applied, so a read as of now must return these rows permanently."""

    def read_now() -> datetime:
        now = datetime.now(timezone.utc)
        check_table(project, table, {now: rows})
        return now

    table.rows = table.history[eventually(read_now)] = rows


def _files(project: Project) -> DeltaTable:
    directory = project.cluster.files / project.table
    return DeltaTable(directory, project.name(ACCOUNT), project.name(SHOP), project.timestamp(0))


def _views(project: Project, table: Table) -> list[covey.FeatureView]:
    account, shop, credit = project.name(ACCOUNT), project.name(SHOP), covey.Column("credit", "int64")
    accounts = covey.FeatureView(
        name=project.table, entity=account, event_key=account, columns=[covey.Column(shop, "int64"), credit]
    )
    if not table.is_stream:
        return [accounts]
    credits_by_shop = covey.FeatureView(
        name=project.credits,
        entity=shop,
        stream=project.table,
        event_key=account,
        columns=[covey.Column(account, "int64"), credit],
        aggregates=[covey.Aggregate("credit", "sum", "lifetime", name="total")],
    )
    return [replace(accounts, stream=project.table), credits_by_shop]
