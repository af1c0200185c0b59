# The first ranker is trained on an earlier campaign, and knows only the rating.
kind: Training
id: by-rating
dataset: campaign
algorithm: linear_regression
exclude:
  [shoppers__taste, shoppers__budget, purchases__recent, products__embedding, products__price, products__stock,
   affinity, budget_share]
model: ranker
alias: champion
---
kind: Deployment
name: home
model: ranker
alias: champion
retrieval:
  item: item_id
  sources:
    - nearest: {view: products, column: embedding, query: shoppers__taste, count: 100}
  filter: products__stock > 0
  exclude: [purchases__recent]
  count: 10
log_predictions: true
# An impression without a click after one hour is a negative.
labels: {maturity: 1h, default: 0}
---
kind: Monitor
name: home
deployment: home
window: 1d
# A ranker selects its own impressions, so compare them with its earlier ones.
reference: {previous: 1d}
