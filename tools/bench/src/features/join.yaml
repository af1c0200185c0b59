kind: Entity
name: origin
join_keys: [{name: origin, type: string}]
---
kind: Entity
name: carrier
join_keys: [{name: carrier, type: string}]
---
kind: Entity
name: tailnum
join_keys: [{name: tailnum, type: string}]
---
kind: FeatureView
name: by_origin
entity: origin
columns: [{name: dep_delay, type: float64}]
aggregates: [{column: dep_delay, function: mean, window: 3h}]
---
kind: FeatureView
name: by_carrier
entity: carrier
columns: [{name: dep_delay, type: float64}]
aggregates: [{column: dep_delay, function: mean, window: 1d}]
---
kind: FeatureView
name: by_tailnum
entity: tailnum
columns: [{name: dep_delay, type: float64}]
aggregates: [{column: dep_delay, function: mean, window: 7d}]
---
kind: FeatureService
name: joined
views:
  - {view: by_origin, features: [dep_delay_mean_3h]}
  - {view: by_carrier, features: [dep_delay_mean_1d]}
  - {view: by_tailnum, features: [dep_delay_mean_7d]}
