"""Restores a view, and feeds a source whose settings change between the restores of the cluster."""

from __future__ import annotations

import copy
import tempfile

import covey
from support.launcher import eventually

from ..invariants import check_features, check_feed
from ..project import FEED_KEY, KEYS, Project, timestamp
from ..reference import HOUR, Event, Feed
from ..registry import operation, pick


@operation(0.5, when=lambda state: state.events, exclusive=True)
def restore_view(project: Project, choice: int) -> None:
    """Restores the view under another name. The copy reads like the original before a later push."""
    restored = copy.copy(project)
    restored.view, restored.service = f"{project.view}_restored", f"{project.service}_restored"
    restored.state = state = copy.deepcopy(project.state)
    with tempfile.TemporaryDirectory() as backups:
        project.cluster.cli("backup", "create", backups)
        late = pick(state.events, choice)
        project.push([Event(pick(KEYS, choice), late.time, late.created, next(project.numbers))])
        project.cluster.cli("restore", backups, f"--only=view/{project.view}", f"--as={restored.view}")
    project.client.apply(restored.catalog(state.definitions, state.retention)[1])
    check_features(restored)
    project.delete_view(restored.view, restored.service)


@operation(2)
def add_source_file(project: Project, choice: int) -> None:
    directory = project.cluster.files / project.feed
    if not project.state.feed:
        project.state.feed = Feed()
        for earlier in directory.glob("*.csv"):
            earlier.unlink()
        directory.mkdir(parents=True, exist_ok=True)
        total = covey.Aggregate("amount", "sum", "1d", name="total")
        columns = [covey.Column("amount", "int64")]
        project.client.apply(
            covey.FeatureView(name=project.feed, entity=project.entity, columns=columns, aggregates=[total]),
            covey.FeatureService(name=project.feed, views=[covey.Selection(project.feed, ["total"])]),
        )
        _declare_source(project, project.state.feed)
    feed, number = project.state.feed, next(project.numbers)
    amounts = {"gross": 1_000 * number, "net": number}
    time = timestamp(project.origin - 1 - choice % HOUR).isoformat()
    row = f"{FEED_KEY},{time},{amounts['gross']},{amounts['net']}"
    (directory / "_new").write_text(f"{project.key},event_time,gross,net\n{row}\n")
    (directory / "_new").rename(directory / f"{number}.csv")
    feed.total += amounts[feed.column]
    eventually(lambda: check_feed(project, feed))


@operation(2, when=lambda state: state.feed)
def change_source(project: Project, _choice: int) -> None:
    """The other column applies to later files only."""
    feed = project.state.feed
    assert feed
    feed.column = "net" if feed.column == "gross" else "gross"
    _declare_source(project, feed)


def _declare_source(project: Project, feed: Feed) -> None:
    address, rename = str(project.cluster.files / project.feed), {feed.column: "amount"}
    project.client.apply(
        covey.Source(name=project.feed, view=project.feed, address=address, rename=rename, every="1s")
    )
