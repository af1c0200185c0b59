"""Online predictions, and control of the deployments that serve them.

A deployment serves a model version under a stable name. `serving` requests predictions, `recommending`
requests ranked items, and `recording` adds the events that a request also stores. `rollouts` controls the
switch to another version, and `approvals` approves a change of a protected deployment.

    client.predict("fraud", {"card_id": ["c1"], "amount": [900.0]})
    client.rollout("fraud", "promote")
"""
