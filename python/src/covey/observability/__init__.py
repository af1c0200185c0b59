"""Drift and live quality of deployed models.

`monitoring` compares served data with the training data, which needs no labels. Quality does need them: a
deployment logs its predictions by ID (`prediction_log`), `labeling` joins labels that arrive later, and
`quality` returns the metrics for each window.

    client.predict("fraud", payments, ids=["p1", "p2"])
    client.label("fraud", ["p1", "p2"], [False, True])
    client.performance("fraud")
"""
