"""Shows how many events new views have received from their stream, while a call waits for them."""

from __future__ import annotations

import threading
from collections.abc import Callable, Collection, Iterator
from contextlib import contextmanager, suppress

from ..errors import Error
from ..presentation import progress
from ..transport import api, effects
from ..transport.effects import Plan
from ..wire import features_pb2 as features

Runner = Callable[[Plan[features.Catalog]], features.Catalog]

_POLL_SECONDS = 1.0


@contextmanager
def showing_fills(run: Runner, views: Collection[str]) -> Iterator[None]:
    """In a terminal or notebook, polls the catalog in a thread until the block ends."""
    if not progress.has_display():
        yield
        return
    on_progress = progress.progress_callback(True)
    finished = threading.Event()

    def poll() -> None:
        while not finished.wait(_POLL_SECONDS):
            # The waiting call reports errors.
            with suppress(Error):
                _show(run(effects.call(api.GET_CATALOG, features.GetCatalogRequest())), views, on_progress)

    thread = threading.Thread(target=poll, daemon=True)
    thread.start()
    try:
        yield
    finally:
        finished.set()
        thread.join(_POLL_SECONDS)
        progress.clear_progress(on_progress)


def _show(catalog: features.Catalog, views: Collection[str], on_progress: progress.ProgressCallback) -> None:
    fills = [it.fill for it in catalog.views if it.definition.name in views and it.HasField("fill")]
    # A node reports no events before it has begun its groups.
    if not fills or not all(it.events_found for it in fills):
        return
    slowest = min(fills, key=lambda it: it.events_done)
    stage = "filling views, events found so far:" if slowest.has_more else "filling views, events:"
    on_progress(stage, slowest.events_done, slowest.events_found)
