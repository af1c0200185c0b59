"""The same flights reach a stream of `client.events` by every route, and give DuckDB's features.

A new route belongs in `support/event_routes/table.py`. `long/spark_cluster.py` runs the checks with Spark.
"""

from contextlib import ExitStack

import pytest
from support import launcher
from support.databases.payments import node_options
from support.databases.postgres import postgres
from support.event_routes import checks, flights, inventory
from support.event_routes.stream import Site, Stream
from support.event_routes.table import EXCEPTIONS, ROUTES
from support.topics.broker import Broker

pytestmark = checks.WARNINGS
CORE_ROUTES = [it for it in ROUTES if not it.needs_full_build]
FIRST_WITH_ITS_RULES = {it.rules: it for it in reversed(CORE_ROUTES)}.values()


def every_route(*, quick):
    """Runs a test for every route. `make test` runs only the `quick` ones."""
    cases = [pytest.param(it, id=it.name, marks=[] if it in quick else [pytest.mark.full]) for it in ROUTES]
    return pytest.mark.parametrize("route", cases)


@pytest.fixture(scope="module")
def site(tmp_path_factory, request):
    directory = tmp_path_factory.mktemp("routes")
    selected = [it for it in request.session.items if it.path == request.path]
    with ExitStack() as stack:
        broker, server, options = None, None, []
        if any(it.get_closest_marker("full") for it in selected):
            broker, server = stack.enter_context(Broker()), stack.enter_context(postgres())
            options = [*node_options(directory, server), f"--allow-source=kafka://{broker.address}"]
        cluster = stack.enter_context(launcher.Cluster(directory, *options))
        yield Site(cluster.client, cluster.nodes[0].endpoint, cluster.files, broker, server)


@every_route(quick=CORE_ROUTES)
def test_reads_see_labels_and_corrections_only_from_when_they_were_known(site, route):
    checks.late_labels_and_corrections(site, route)


@every_route(quick=FIRST_WITH_ITS_RULES)
def test_only_complete_rows_replace_omitted_columns_and_reported_labels(site, route):
    checks.omitted_columns_and_reported_labels(site, route)


def test_every_way_to_write_to_a_view_is_in_the_table():
    covered = {it for route in ROUTES for it in route.covers.split()}
    assert not covered & EXCEPTIONS.keys()
    assert inventory.entry_points() == covered | EXCEPTIONS.keys()


def test_deleting_events_removes_their_source(site):
    stream = Stream(site, "deleted", flights.landed()[: flights.SAMPLE])
    (site.files / stream.name).mkdir()
    stream.events.follow(str(site.files / stream.name))
    assert stream.name in [it["name"] for it in site.client.list("source")]
    stream.events.delete()
    assert stream.name not in [it["name"] for it in site.client.list("source")]
