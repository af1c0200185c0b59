kind: Entity
name: user
join_keys: [{name: user_id, type: int64}]
---
kind: Entity
name: item
join_keys: [{name: item_id, type: int64}]
---
kind: FeatureView
name: shoppers
entity: user
columns:
  - {name: taste, type: vector(8)}
  - {name: budget, type: float64}
---
kind: FeatureView
name: purchases
entity: user
columns:
  - {name: item_id, type: int64}
aggregates:
  - {column: item_id, function: last_n, n: 50, window: 30d, name: recent}
---
kind: FeatureView
name: products
entity: item
columns:
  - {name: embedding, type: vector(8)}
  - {name: price, type: float64}
  - {name: rating, type: float64}
  - {name: stock, type: int64}
indexes: [{column: embedding, similarity: dot_product}]
---
kind: FeatureService
name: shop
views:
  - {view: shoppers}
  - {view: purchases, features: [recent]}
  - {view: products}
transformations:
  - {name: affinity, expression: "dot_product(shoppers__taste, products__embedding)"}
  - {name: budget_share, expression: products__price / shoppers__budget}
