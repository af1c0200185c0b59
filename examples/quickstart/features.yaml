# Card payment features, fraud labels and the feature service for the fraud model.
kind: Entity
name: card
join_keys:
  - {name: card_id, type: string}
---
kind: Entity
name: payment
join_keys:
  - {name: payment_id, type: int64}
---
kind: FeatureView
name: card_payments
entity: card
columns:
  - {name: amount, type: float64, min: 0}
aggregates:
  - {column: amount, function: mean, window: 7d}
  - {column: amount, function: count, window: 1h}
---
kind: FeatureView
name: outcomes
entity: payment
columns:
  - {name: card_id, type: string}
  - {name: amount, type: float64}
  - {name: fraud, type: bool}
---
kind: FeatureService
name: fraud
views:
  - {view: card_payments, features: [amount_mean_7d, amount_count_1h]}
request:
  - {name: amount, type: float64}
