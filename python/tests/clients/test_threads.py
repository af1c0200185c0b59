"""A client's cached state stays correct wherever one thread interrupts another."""

from __future__ import annotations

import itertools
import sys
from collections.abc import Callable, Iterator
from contextlib import closing
from types import FrameType, ModuleType
from typing import Any

import pyarrow as pa
import pytest

import covey
from covey.catalog import declared
from covey.features import freshness
from covey.transport.connection import Connection
from covey.transport.effects import Plan


def service(name: str, **request: Any) -> covey.FeatureService:
    return covey.FeatureService(name=name, views=[covey.Selection("threaded")], request=request)


@pytest.fixture(scope="module")
def connection(client: covey.Client) -> Iterator[Connection]:
    client.apply(
        covey.Entity(name="threaded", join_keys={"id": "int64"}),
        covey.FeatureView(name="threaded", entity="threaded", columns=[covey.Column("size", "int64")]),
        service("threaded"),
    )
    with closing(Connection(client._connection.access)) as connection:  # noqa: SLF001
        yield connection


def interrupted(
    module: ModuleType, step: int, first: Callable[[], object], second: Callable[[], object]
) -> bool:
    """Runs `first`, and `second` before its bytecode instruction number `step` in a module.

    This is what a thread switch at that instruction does. Returns whether `first` had that many.
    """
    steps, previous = itertools.count(), sys.gettrace()
    locks = [each for each in vars(module).values() if hasattr(each, "locked")]

    def trace(frame: FrameType, event: str, _argument: object) -> Any:
        if frame.f_code.co_filename != module.__file__:
            return None
        frame.f_trace_opcodes = True
        # Another thread would wait for a lock.
        if event == "opcode" and not any(each.locked() for each in locks) and next(steps) == step:
            second()
        return trace

    # Python 3.12 reports instructions only if a frame has requested them before tracing starts.
    sys._getframe().f_trace_opcodes = True  # noqa: SLF001
    sys.settrace(trace)
    try:
        first()
    finally:
        sys.settrace(previous)
    is_reached = next(steps) > step
    assert is_reached or step, "no instruction was traced"
    return is_reached


@pytest.mark.parametrize(
    "other", [declared.invalidate_schemas, lambda: declared.service_inputs("threaded")], ids=["drop", "add"]
)
def test_schemas_are_invalidated_while_another_thread_changes_the_cache(
    connection: Connection, other: Callable[[], Plan[object]]
) -> None:
    def invalidate() -> None:
        connection.run(declared.invalidate_schemas())

    def columns() -> dict[str, pa.DataType]:
        return connection.run(declared.view_columns("threaded", ()))

    for step in itertools.count():
        invalidate()
        cached = columns()
        assert columns() is cached
        if not interrupted(declared, step, invalidate, lambda: connection.run(other())):
            break
        assert columns() is not cached
        assert columns() == cached


@pytest.mark.usefixtures("connection")
def test_a_schema_that_changes_during_its_lookup_is_not_cached(
    client: covey.Client, monkeypatch: pytest.MonkeyPatch
) -> None:
    lookup = declared._service_types  # noqa: SLF001

    def change_after_the_response(*arguments: Any) -> Any:
        monkeypatch.undo()
        client.apply(service("threaded_change", hour="int64"))
        return lookup(*arguments)

    client.apply(service("threaded_change"))
    monkeypatch.setattr(declared, "_service_types", change_after_the_response)
    run = client._connection.run  # noqa: SLF001
    assert list(run(declared.service_inputs("threaded_change")).types) == ["id"]
    assert list(run(declared.service_inputs("threaded_change")).types) == ["id", "hour"]


def positions(connection: Connection) -> dict[int, int]:
    return freshness.by_group(connection.run(freshness.consistency(None)).at_least.positions)


def test_a_read_starts_while_another_thread_writes_to_a_new_group(connection: Connection) -> None:
    def write() -> None:
        fresh.run(freshness.record_writes({2: 1}))

    def read() -> None:
        assert positions(fresh)[1] == 7

    for step in itertools.count():
        with closing(Connection(connection.access)) as fresh:
            fresh.run(freshness.record_writes({1: 7}))
            if not interrupted(freshness, step, read, write):
                break


def test_concurrent_writes_keep_the_highest_position(connection: Connection) -> None:
    indexes = itertools.count(1)

    def write() -> None:
        connection.run(freshness.record_writes({1: next(indexes)}))

    for step in itertools.count():
        if not interrupted(freshness, step, write, write):
            break
        assert positions(connection)[1] == next(indexes) - 1
