kind: Dataset
name: impressions
service: shop
spine: {deployment: home}
label: clicked
---
kind: Pipeline
name: retrain
model: ranker
alias: champion
dataset: impressions
algorithm: gradient_boosting_regression
parameters: {objective: lambdarank, group_column: request_id, n_estimators: 30, num_leaves: 8}
exclude: [shoppers__taste, purchases__recent, products__embedding, products__stock]
holdout: 2d
gate: {metric: ndcg_at_10, margin: 0.01}
cooldown: 1d
