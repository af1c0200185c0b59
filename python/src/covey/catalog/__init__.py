"""Applies, inspects and deletes the cluster's objects.

The dataclasses of `covey.definitions` describe the desired objects. `lifecycle` previews the changes,
`applying` has the server apply them, and `objects` lists, gets and deletes objects of any kind.
`declared` looks up and caches the column types that the other packages need to build a request.

    card = covey.Entity(name="card", join_keys={"card_id": "string"})
    client.plan(card)
    client.apply(card)
    client.list("entity")
"""
