# Text in, the probability of a trivia question out.
kind: Deployment
name: router
model: router
alias: champion
steps:
  - {input: embedding, model: minilm, version: 1}
log_predictions: true
---
kind: Monitor
name: router_drift
deployment: router
window: 1d
rows_min: 50
