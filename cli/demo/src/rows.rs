//! Builds the tables for the demo's views and for its prediction requests.

use covey_client::TableBuilder;
use covey_proto::v1;

use super::delay_report::DelayReport;
use super::flights::{Flight, Plane, WEATHER_COLUMNS, Weather};

/// The views that receive rows during the replay.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Stream {
    /// Hourly weather by origin.
    Weather,
    /// Departure delays by origin.
    OriginDepartures,
    /// Arrival delays by carrier.
    CarrierArrivals,
    /// Arrival delays by plane.
    TailArrivals,
    /// The outcome of each flight: the label, known after landing.
    FlightOutcomes,
}

impl Stream {
    /// The view's name.
    pub(super) const fn view(self) -> &'static str {
        match self {
            Self::Weather => "weather",
            Self::OriginDepartures => "origin_departures",
            Self::CarrierArrivals => "carrier_arrivals",
            Self::TailArrivals => "tail_arrivals",
            Self::FlightOutcomes => "flight_outcomes",
        }
    }
}

const DAY_NAMES: [&str; 7] = [
    "monday",
    "tuesday",
    "wednesday",
    "thursday",
    "friday",
    "saturday",
    "sunday",
];

/// The name of the day, because the model should treat the day as a category rather than a number.
pub(super) fn day_name(flight: &Flight) -> &'static str {
    usize::try_from(flight.day_of_week)
        .ok()
        .and_then(|day| DAY_NAMES.get(day))
        .copied()
        .unwrap_or("monday")
}

/// Rows for the view `weather`.
pub(super) fn weather(hours: &[Weather]) -> v1::Table {
    let mut table = TableBuilder::default()
        .texts("origin", hours.iter().map(|hour| hour.origin.as_str()))
        .times("event_time", hours.iter().map(|hour| hour.at));
    for (position, name) in WEATHER_COLUMNS.iter().enumerate() {
        table = table.numbers(name, hours.iter().map(|hour| hour.values[position]));
    }
    table.build()
}

/// Rows for the view `planes`, created at `known_at`, before the year began.
pub(super) fn planes(planes: &[Plane], known_at: i64) -> v1::Table {
    TableBuilder::default()
        .texts("tailnum", planes.iter().map(|plane| plane.tail.as_str()))
        .times("event_time", planes.iter().map(|_| known_at))
        .integers("year", planes.iter().map(|plane| plane.built))
        .integers("seats", planes.iter().map(|plane| plane.seats))
        .integers("engines", planes.iter().map(|plane| plane.engines))
        .build()
}

/// Rows for the view `origin_departures`.
pub(super) fn origin_departures(reports: &[DelayReport<'_>]) -> v1::Table {
    let origins = reports.iter().map(|reports| reports.flight.origin.as_str());
    delays(
        TableBuilder::default().texts("origin", origins),
        "dep_delay",
        reports,
    )
}

/// Rows for the view `carrier_arrivals`.
pub(super) fn carrier_arrivals(reports: &[DelayReport<'_>]) -> v1::Table {
    let carriers = reports.iter().map(|reports| reports.flight.carrier.as_str());
    delays(
        TableBuilder::default().texts("carrier", carriers),
        "arr_delay",
        reports,
    )
}

/// Rows for the view `tail_arrivals`. The cluster rejects rows without a tail number.
pub(super) fn tail_arrivals(reports: &[DelayReport<'_>]) -> v1::Table {
    let tails = reports.iter().map(|reports| reports.flight.tail.as_deref());
    delays(
        TableBuilder::default().optional_texts("tailnum", tails),
        "arr_delay",
        reports,
    )
}

fn delays(table: TableBuilder, name: &str, reports: &[DelayReport<'_>]) -> v1::Table {
    table
        .texts(
            "flight_id",
            reports.iter().map(|reports| reports.flight.id.as_str()),
        )
        .times("event_time", reports.iter().map(|reports| reports.at))
        .times("created_time", reports.iter().map(|reports| reports.created_at))
        .numbers(name, reports.iter().map(|reports| Some(reports.delay)))
        .build()
}

/// Rows for the view `flight_outcomes`: the data known before departure, and the label. All flights must have landed.
pub(super) fn flight_outcomes(flights: &[&Flight]) -> v1::Table {
    with_schedule(
        TableBuilder::default().texts("flight_id", flights.iter().map(|flight| flight.id.as_str())),
        flights,
    )
    .times(
        "event_time",
        flights
            .iter()
            .filter_map(|flight| flight.landed)
            .map(|(at, _)| at),
    )
    .times(
        "scheduled_departure",
        flights.iter().map(|flight| flight.scheduled),
    )
    .flags(
        "late",
        flights.iter().map(|flight| flight.late().unwrap_or(false)),
    )
    .build()
}

/// The rows of a prediction request: join keys and request features.
pub(super) fn request_rows(flights: &[&Flight]) -> v1::Table {
    with_schedule(TableBuilder::default(), flights).build()
}

fn with_schedule(table: TableBuilder, flights: &[&Flight]) -> TableBuilder {
    let hours = flights.iter().map(|flight| Some(flight.hour));
    table
        .texts("origin", flights.iter().map(|flight| flight.origin.as_str()))
        .texts("dest", flights.iter().map(|flight| flight.dest.as_str()))
        .texts("carrier", flights.iter().map(|flight| flight.carrier.as_str()))
        .optional_texts("tailnum", flights.iter().map(|flight| flight.tail.as_deref()))
        .integers("hour", hours)
        .texts("day_of_week", flights.iter().map(|flight| day_name(flight)))
        .numbers("distance", flights.iter().map(|flight| Some(flight.distance)))
}
