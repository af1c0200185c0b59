"""A model-based test of the feature and model lifecycle.

`runner` applies `operations` to a real cluster and to the `reference` model, and checks the `invariants`
after every step. To add an operation, decorate a function in `operations` with `registry.operation`.

The package `events` is a second state machine with the same layout. `machines` describes both to the runner.
"""
