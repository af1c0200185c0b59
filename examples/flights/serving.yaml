# Serving, watching and retraining. Apply it once the model `flight_delay` has a version that `champion` points to.
kind: Deployment
name: flight-delay
model: flight_delay
alias: champion
replicas: 3
queue_limit: 1024
log_predictions: true
---
# The first version for ever: what the deployment above would be without retraining.
kind: Deployment
name: flight-delay-frozen
model: flight_delay
version: 1
replicas: 3
---
# Without window features: what the feature store's windows are worth.
kind: Deployment
name: flight-delay-plain
model: flight_delay_plain
alias: champion
replicas: 3
---
# Boosted trees in place of the logistic regression.
kind: Deployment
name: flight-delay-boosted
model: flight_delay_boosted
alias: champion
replicas: 3
---
kind: Pipeline
name: flight_delay_retrain
model: flight_delay
alias: champion
dataset: flight_delay
algorithm: gradient_boosting
parameters: {n_estimators: 100, num_leaves: 31, learning_rate: 0.1}
seed: 20130101
lookback: 90d
holdout: 7d
gate: {metric: log_loss, margin: 0.0}
cooldown: 28d
---
kind: Monitor
name: flight_delay_drift
deployment: flight-delay
window: 7d
rows_min: 500
psi_threshold: 0.25
js_threshold: 0.2
drift_share: 0.3
pipeline: flight_delay_retrain
