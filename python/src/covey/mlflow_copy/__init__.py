"""The implementation of `covey.from_mlflow`. It imports only MLflow, and no other part of the client.

`tracking` and `registry` reconcile each copy with its original, so a first copy, a resumed one and a rerun
take the same path. For example, a rerun finds that a run's copy lacks two metric points, and logs those.
`comparison` then reads both sides again.

Invariants: the source is only read. Nothing is removed from Covey unless `provenance` shows that it came from
this source.
"""
