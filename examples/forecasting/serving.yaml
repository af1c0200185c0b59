# The prediction is the median. The outputs add an 80% interval that always contains it.
kind: Deployment
name: ridership
model: rides_median
alias: champion
log_predictions: true
steps:
  - {input: low, model: rides_low, alias: champion}
  - {input: high, model: rides_high, alias: champion}
outputs:
  - {name: p10, expression: "least(low, prediction)"}
  - {name: p90, expression: "greatest(high, prediction)"}
---
kind: Pipeline
name: nightly_forecast
schedule: {cron: "0 2 * * *"}
predict: {deployment: ridership, grid: ridership, into: forecasts}
---
kind: Monitor
name: ridership_drift
deployment: ridership
window: 7d
rows_min: 50
