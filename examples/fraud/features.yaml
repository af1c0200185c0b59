# One stream of payments feeds the views of three entities. A card leads to its account.
{kind: Entity, name: card, join_keys: [{name: card_id, type: string}]}
---
{kind: Entity, name: device, join_keys: [{name: device_id, type: string}]}
---
{kind: Entity, name: merchant, join_keys: [{name: merchant_id, type: string}]}
---
{kind: Entity, name: account, join_keys: [{name: account_id, type: string}]}
---
{kind: Entity, name: payment, join_keys: [{name: payment_id, type: string}]}
---
kind: FeatureView
name: card_payments
entity: card
stream: payments
columns:
  - {name: amount, type: float64, min: 0}
aggregates:
  - {name: count_1h, column: amount, function: count, window: 1h}
  - {name: mean_ever, column: amount, function: mean, window: lifetime}
  - {name: idle_seconds, column: amount, function: time_since_last, window: lifetime}
---
kind: FeatureView
name: device_payments
entity: device
stream: payments
columns:
  - {name: amount, type: float64, min: 0}
aggregates:
  - {name: count_ever, column: amount, function: count, window: lifetime}
---
kind: FeatureView
name: merchant_payments
entity: merchant
stream: payments
columns:
  - {name: amount, type: float64, min: 0}
aggregates:
  - {name: mean_7d, column: amount, function: mean, window: 7d}
---
kind: FeatureView
name: cards
entity: card
columns:
  - {name: account_id, type: string}
---
kind: FeatureView
name: accounts
entity: account
columns:
  - {name: payment_limit, type: float64}
  - {name: frozen, type: bool}
---
# Settled payments with their labels: the examples of the training set.
kind: FeatureView
name: outcomes
entity: payment
columns:
  - {name: card_id, type: string}
  - {name: device_id, type: string}
  - {name: merchant_id, type: string}
  - {name: amount, type: float64}
  - {name: fraud, type: bool}
---
kind: FeatureService
name: fraud
views:
  - {view: card_payments, features: [count_1h, mean_ever, idle_seconds]}
  - {view: device_payments, features: [count_ever]}
  - {view: merchant_payments, features: [mean_7d]}
  - {view: cards, features: [account_id]}
  - {view: accounts, keys: {account_id: cards__account_id}}
request:
  - {name: amount, type: float64}
transformations:
  - {name: amount_ratio, expression: amount / card_payments__mean_ever}
  - {name: local_hour, expression: "hour(now() AT TIME ZONE 'America/New_York')"}
