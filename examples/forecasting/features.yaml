kind: Entity
name: station
join_keys: [{name: station, type: string}]
---
kind: FeatureView
name: ridership
description: Daily entries at a station
entity: station
columns:
  - {name: rides, type: int64, min: 0}
aggregates:
  - {column: rides, function: mean, window: 7d}
  - {column: rides, function: mean, window: 28d}
  # The days before the forecast origin: lag1 is yesterday.
  - {name: lag1, column: rides, function: sum, window: 1d}
  - {name: lag2, column: rides, function: sum, window: 1d, offset: 1d}
  - {name: lag3, column: rides, function: sum, window: 1d, offset: 2d}
  - {name: lag4, column: rides, function: sum, window: 1d, offset: 3d}
  - {name: lag5, column: rides, function: sum, window: 1d, offset: 4d}
  - {name: lag6, column: rides, function: sum, window: 1d, offset: 5d}
  - {name: lag7, column: rides, function: sum, window: 1d, offset: 6d}
  - {name: lag8, column: rides, function: sum, window: 1d, offset: 7d}
  - {name: lag9, column: rides, function: sum, window: 1d, offset: 8d}
  - {name: lag10, column: rides, function: sum, window: 1d, offset: 9d}
  - {name: lag11, column: rides, function: sum, window: 1d, offset: 10d}
  - {name: lag12, column: rides, function: sum, window: 1d, offset: 11d}
  - {name: lag13, column: rides, function: sum, window: 1d, offset: 12d}
  - {name: lag14, column: rides, function: sum, window: 1d, offset: 13d}
---
kind: FeatureService
name: ridership
views: [{view: ridership}]
# A grid spine supplies both.
request:
  - {name: horizon, type: int64}
  - {name: target_time, type: timestamp}
transformations:
  - {name: weekday, expression: dayofweek(target_time)}
  - {name: day_of_year, expression: dayofyear(target_time)}
  # The same weekday as the target, one and two weeks before it.
  - name: last_week
    expression: >-
      case horizon when 1 then ridership.lag7 when 2 then ridership.lag6 when 3 then ridership.lag5
      when 4 then ridership.lag4 when 5 then ridership.lag3 when 6 then ridership.lag2 when 7 then ridership.lag1 end
  - name: two_weeks_ago
    expression: >-
      case horizon when 1 then ridership.lag14 when 2 then ridership.lag13 when 3 then ridership.lag12
      when 4 then ridership.lag11 when 5 then ridership.lag10 when 6 then ridership.lag9 when 7 then ridership.lag8 end
---
# The output of the scheduled forecast.
kind: Entity
name: station_horizon
join_keys: [{name: station, type: string}, {name: horizon, type: int64}]
---
kind: FeatureView
name: forecasts
entity: station_horizon
columns:
  - {name: target_time, type: timestamp}
  - {name: p10, type: float64}
  - {name: prediction, type: float64}
  - {name: p90, type: float64}
---
kind: FeatureService
name: forecasts
views: [{view: forecasts}]
