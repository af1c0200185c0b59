//! An independent check that the cluster holds exactly the input: every row and column of every view, including windows. The
//! expected values are computed here from the flights, the weather and the planes, not from counts that the cluster keeps.
//!
//! Views with windows are read for each key at times one window length apart, so that each row falls into a window that is
//! checked. These times lie inside a tile, so that the result depends on whole tiles and on single rows. Of the other views,
//! every expected row is read back.

mod expected;
mod single;
mod windows;

use anyhow::{Context, Result, anyhow};
use covey_proto::v1;
use futures::stream::{self, StreamExt, TryStreamExt};

use super::fleet::Fleet;
use super::flights::Year;
use expected::{Cell, ExpectedView};

/// Rows per read request.
const READ_ROWS_MAX: usize = 4_000;
/// Read requests in flight at the same time.
const READS_IN_FLIGHT: usize = 6;

/// The result of the check.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
pub(super) struct Recount {
    /// Rows of the input that the cluster does not have.
    pub(super) lost: u64,
    /// Rows that the cluster counts more than once.
    pub(super) duplicated: u64,
    /// Values that differ from the expected ones.
    pub(super) wrong: u64,
    /// The number of compared values.
    pub(super) compared: u64,
}

impl Recount {
    /// Compares one response row. If the view has a count column, the difference is the number of lost or duplicated rows.
    /// Otherwise, an all-null row is lost.
    fn check_row(&mut self, view: &ExpectedView, expected: &[Cell], found: &[Cell]) {
        self.compared += expected.len() as u64;
        let is_all_null = |cells: &[Cell]| cells.iter().all(|cell| *cell == Cell::Null);
        match view.count_column {
            Some(position) => {
                let expected = expected[position].count();
                let found = found[position].count();
                self.lost += expected.saturating_sub(found);
                self.duplicated += found.saturating_sub(expected);
            }
            None if is_all_null(found) && !is_all_null(expected) => {
                self.lost += 1;
                return;
            }
            None => {}
        }
        let values = expected.iter().zip(found).enumerate();
        let values = values.filter(|(position, _)| view.count_column != Some(*position));
        self.wrong += values.filter(|(_, (expected, found))| expected != found).count() as u64;
    }
}

/// Checks all views.
pub(super) async fn recount(fleet: &Fleet, year: &Year) -> Result<Recount> {
    let mut found = Recount::default();
    for view in expected_views(year) {
        compare(fleet, &view, &mut found)
            .await
            .with_context(|| format!("recounting {}", view.service))?;
    }
    Ok(found)
}

/// The expected content of each view.
fn expected_views(year: &Year) -> Vec<ExpectedView> {
    let mut sheets = windows::expected_views(year);
    sheets.extend(single::expected_views(year));
    sheets
}

async fn compare(fleet: &Fleet, view: &ExpectedView, found: &mut Recount) -> Result<()> {
    let reads = view.rows.chunks(READ_ROWS_MAX).map(|rows| async move {
        let table = read(fleet, view.service, view.request_rows(rows)).await?;
        Ok::<_, anyhow::Error>((rows, table))
    });
    let mut responses = stream::iter(reads).buffer_unordered(READS_IN_FLIGHT);
    while let Some((rows, table)) = responses.try_next().await? {
        let cells = view.cells(&table, rows.len())?;
        for (row, cells) in rows.iter().zip(&cells) {
            found.check_row(view, &row.expected, cells);
        }
    }
    Ok(())
}

async fn read(fleet: &Fleet, service: &str, (entities, at): (v1::Table, Vec<i64>)) -> Result<v1::Table> {
    let kind = v1::consistency::Kind::Linearizable(v1::consistency::Linearizable {});
    let request = v1::GetOnlineFeaturesRequest {
        service: service.to_owned(),
        entities: Some(entities),
        as_of_micros: at,
        consistency: Some(v1::Consistency { kind: Some(kind) }),
        packed: false,
        extended_statuses: true,
        max_input_lag_micros: None,
    };
    let reply = fleet
        .call(|connection| {
            let request = request.clone();
            async move { connection.features().get_online_features(request).await }
        })
        .await?;
    reply
        .into_inner()
        .features
        .ok_or_else(|| anyhow!("the reply has no features"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::flights::{Flight, HOUR, MINUTE, Plane, Weather};
    use crate::timeline::month_start;

    fn flight(number: usize, minutes: i64, delay: f64) -> Flight {
        let scheduled = month_start(1) + minutes * MINUTE;
        Flight {
            id: format!("UA{number}"),
            month: 1,
            hour: 7,
            day_of_week: 1,
            carrier: "UA".to_owned(),
            tail: Some(format!("N{}", number % 2)),
            origin: "JFK".to_owned(),
            dest: "LAX".to_owned(),
            distance: 2_475.0,
            scheduled,
            departed: Some((scheduled, delay)),
            landed: Some((scheduled + 6 * HOUR, delay)),
        }
    }

    fn year() -> Year {
        Year {
            flights: (0..40).map(|n| flight(n, n as i64 * 97, n as f64)).collect(),
            weather: vec![Weather {
                origin: "JFK".to_owned(),
                at: month_start(1),
                values: vec![
                    Some(40.0),
                    None,
                    Some(60.0),
                    Some(9.0),
                    Some(0.0),
                    None,
                    Some(10.0),
                ],
            }],
            planes: vec![Plane {
                tail: "N0".to_owned(),
                built: Some(1999),
                seats: None,
                engines: Some(2),
            }],
        }
    }

    /// The result for a cluster that was given `stored` instead of `input`.
    fn recount_against(input: &Year, stored: &Year) -> Recount {
        let mut found = Recount::default();
        for (expected, stored) in expected_views(input).iter().zip(&expected_views(stored)) {
            for row in &expected.rows {
                let same = |other: &&expected::ExpectedRow| (&other.key, other.at) == (&row.key, row.at);
                let nulls = vec![Cell::Null; row.expected.len()];
                let cells = stored.rows.iter().find(same).map_or(&nulls, |row| &row.expected);
                found.check_row(expected, &row.expected, cells);
            }
        }
        found
    }

    #[test]
    fn matching_data_passes() {
        let found = recount_against(&year(), &year());
        assert!(found.compared > 400, "{found:?}");
        assert_eq!((found.lost, found.duplicated, found.wrong), (0, 0, 0));
    }

    #[test]
    fn a_planted_lost_row_is_found() {
        let mut stored = year();
        stored.flights[17].departed = None;
        let found = recount_against(&year(), &stored);
        assert!(found.lost >= 1 && found.duplicated == 0, "{found:?}");
        let mut stored = year();
        stored.planes.clear();
        stored.weather.clear();
        assert_eq!(recount_against(&year(), &stored).lost, 2);
        let mut stored = year();
        stored.flights[17].landed = None;
        // The flight is missing in the windows of its carrier and of its aircraft, and its outcome is missing.
        assert!(recount_against(&year(), &stored).lost >= 3);
    }

    #[test]
    fn a_planted_duplicated_row_is_found() {
        let mut stored = year();
        let mut duplicate = stored.flights[17].clone();
        duplicate.id.push_str(" again");
        stored.flights.insert(18, duplicate);
        let found = recount_against(&year(), &stored);
        assert!(found.duplicated >= 3 && found.lost == 0, "{found:?}");
    }

    #[test]
    fn a_planted_wrong_window_is_found() {
        // The counts are right, but a mean and a last value are wrong.
        let mut stored = year();
        stored.flights[17].departed = stored.flights[17].departed.map(|(at, delay)| (at, delay + 1.0));
        let found = recount_against(&year(), &stored);
        assert!(
            found.wrong >= 1 && found.lost == 0 && found.duplicated == 0,
            "{found:?}"
        );
        // The row is counted in the wrong window.
        let mut stored = year();
        stored.flights[17].departed = stored.flights[17]
            .departed
            .map(|(at, delay)| (at + 12 * HOUR, delay));
        let found = recount_against(&year(), &stored);
        assert!(found.lost >= 1 && found.duplicated >= 1, "{found:?}");
    }

    #[test]
    fn a_planted_wrong_value_is_found_in_every_column() {
        let mut stored = year();
        stored.planes[0].engines = Some(4);
        stored.weather[0].values[1] = Some(1.0);
        stored.flights[3].dest = "SFO".to_owned();
        stored.flights[4].hour = 8;
        assert_eq!(recount_against(&year(), &stored).wrong, 4);
    }
}
