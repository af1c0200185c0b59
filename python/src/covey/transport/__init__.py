"""Connects to a cluster and executes the client's operations.

Each operation is a *plan*: a generator that yields I/O effects (`effects`) for the RPCs in `api`, and
performs no network I/O itself. `connection` executes a plan with blocking calls and `asyncio_connection`
with asyncio, so `Client` and `AsyncClient` share one implementation. Both take their endpoints and
credentials from `access`, and their failover policy from `retry`.

    def view_count() -> Plan[int]:
        catalog = yield from effects.call(api.GET_CATALOG, features_pb2.GetCatalogRequest())
        return len(catalog.views)
"""
