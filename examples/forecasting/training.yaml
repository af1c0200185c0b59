# Every station at every second midnight, times the next seven days.
kind: Dataset
name: ridership
service: ridership
spine:
  view: ridership
  from: "2011-01-31"
  until: "2016-07-18"
  grid: {period: 1d, horizons: [1, 2, 3, 4, 5, 6, 7], every: 2d}
label: rides
---
# The four later weeks, which the example replays as live traffic.
kind: Dataset
name: later_weeks
service: ridership
spine:
  view: ridership
  from: "2016-07-18"
  until: "2016-08-15"
  grid: {period: 1d, horizons: [1, 2, 3, 4, 5, 6, 7]}
label: rides
---
kind: Training
id: rides_low-first
dataset: ridership
algorithm: gradient_boosting_regression
parameters: {objective: quantile, quantile: 0.1, n_estimators: 100}
exclude: [target_time]
model: rides_low
alias: champion
---
kind: Training
id: rides_median-first
dataset: ridership
algorithm: gradient_boosting_regression
parameters: {objective: quantile, quantile: 0.5, n_estimators: 100}
exclude: [target_time]
model: rides_median
alias: champion
---
kind: Training
id: rides_high-first
dataset: ridership
algorithm: gradient_boosting_regression
parameters: {objective: quantile, quantile: 0.9, n_estimators: 100}
exclude: [target_time]
model: rides_high
alias: champion
