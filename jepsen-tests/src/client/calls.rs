//! The API calls that several workloads use.

use std::time::Duration;

use covey_proto::v1;
use covey_proto::v1::features_client::FeaturesClient;
use covey_proto::v1::registry_client::RegistryClient;
use covey_proto::v1::value::Kind;
use rand::Rng;

use super::{CallError, Client};
use crate::waiting::pause;

/// The event time of all rows: 2026-01-01T00:00:00Z. Of an entity's rows with equal event times, the last one in the log is
/// current.
pub(crate) const EVENT_TIME: i64 = 1_767_225_600_000_000;
/// Maximum retries of a write with an unknown outcome.
const RETRIES_MAX: usize = 4;

/// A push with a producer and a sequence number, so that retries are idempotent.
#[derive(Debug, Clone)]
pub(crate) struct SequencedPush {
    pub(crate) view: &'static str,
    pub(crate) rows: v1::Table,
    pub(crate) producer: String,
    pub(crate) sequence: u64,
}

impl Client {
    /// Sends the push once.
    pub(crate) async fn push(&mut self, push: &SequencedPush) -> Result<Vec<v1::LogPosition>, CallError> {
        let request = v1::PushRequest {
            view: push.view.to_owned(),
            rows: Some(push.rows.clone()),
            producer: push.producer.clone(),
            sequence: push.sequence,
            ..v1::PushRequest::default()
        };
        let reply = self
            .call(async |channel| FeaturesClient::new(channel).push(Self::request(request)).await)
            .await?;
        match reply.refused.first() {
            Some(rejected) => Err(CallError::NotDone(format!("row rejected: {}", rejected.reason))),
            None => Ok(reply.positions),
        }
    }

    /// Retries the push with the same sequence number, on random nodes, until its outcome is known or the attempts are used up.
    ///
    /// After an attempt with an unknown outcome, a rejection of a later attempt says nothing about the earlier one. The exception
    /// is [`CallError::Forgotten`], after which further attempts are useless.
    pub(crate) async fn push_until_known(
        &mut self,
        push: &SequencedPush,
    ) -> Result<Vec<v1::LogPosition>, CallError> {
        let mut unknown = None;
        for attempt in 0..=RETRIES_MAX {
            match (self.push(push).await, &unknown) {
                (Ok(positions), _) => return Ok(positions),
                (Err(expired @ CallError::Forgotten(_)), _) => return Err(expired),
                (Err(error), None) if !error.is_unknown() => return Err(error),
                (Err(error), _) if error.is_unknown() => unknown = Some(error),
                (Err(_), _) => {}
            }
            if attempt < RETRIES_MAX {
                self.back_off().await;
                self.switch_node();
            }
        }
        Err(unknown.expect("only an unknown outcome is retried"))
    }

    /// Reads the features of a service for these items. The response has one row for each item, and the staleness of the read.
    pub(crate) async fn read(
        &mut self,
        service: &str,
        items: &[String],
        kind: v1::consistency::Kind,
    ) -> Result<Features, CallError> {
        let entities = v1::Table {
            columns: vec![column("item", items.iter().map(|item| text(item)).collect())],
            ..v1::Table::default()
        };
        let request = v1::GetOnlineFeaturesRequest {
            service: service.to_owned(),
            entities: Some(entities),
            as_of_micros: vec![EVENT_TIME + 1],
            consistency: Some(super::consistency(kind)),
            packed: false,
            extended_statuses: true,
            max_input_lag_micros: None,
        };
        let reply = self
            .call(async |channel| {
                FeaturesClient::new(channel)
                    .get_online_features(Self::request(request))
                    .await
            })
            .await?;
        Ok(Features {
            table: reply.features.unwrap_or_default(),
            staleness_us: reply.read_point.map_or(0, |point| point.staleness_micros),
        })
    }

    /// Moves an alias to another version.
    pub(crate) async fn set_alias(
        &mut self,
        model: &str,
        alias: &str,
        version: u64,
        expected: Option<u64>,
    ) -> Result<(), CallError> {
        let request = v1::SetAliasRequest {
            model: model.to_owned(),
            alias: alias.to_owned(),
            version,
            expected,
            reason: self.name().to_owned(),
            force: false,
            check_meaning: false,
        };
        self.call(async |channel| {
            RegistryClient::new(channel)
                .set_alias(Self::request(request))
                .await
        })
        .await
        .map(|_| ())
    }

    /// The version that an alias points to; 0 if the alias does not exist.
    pub(crate) async fn get_alias(&mut self, model: &str, alias: &str) -> Result<u64, CallError> {
        let request = v1::GetVersionRequest {
            model: model.to_owned(),
            which: Some(v1::get_version_request::Which::Alias(alias.to_owned())),
        };
        let result = self
            .call(async |channel| {
                RegistryClient::new(channel)
                    .get_version(Self::request(request))
                    .await
            })
            .await;
        match result {
            Ok(version) => Ok(version.number),
            Err(CallError::Missing) => Ok(0),
            Err(error) => Err(error),
        }
    }

    /// All moves of an alias, oldest first.
    pub(crate) async fn alias_history(
        &mut self,
        model: &str,
        alias: &str,
    ) -> Result<Vec<v1::AliasMove>, CallError> {
        let request = v1::AliasHistoryRequest {
            model: model.to_owned(),
            alias: alias.to_owned(),
            at_micros: None,
        };
        let reply = self
            .call(async |channel| {
                RegistryClient::new(channel)
                    .alias_history(Self::request(request))
                    .await
            })
            .await?;
        Ok(reply.moves)
    }

    /// Waits briefly after an error, so that an unreachable node is not flooded with requests.
    pub(crate) async fn back_off(&mut self) {
        let millis = self.rng.gen_range(50..200);
        pause(Duration::from_millis(millis)).await;
    }
}

/// The response to an online read.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Features {
    table: v1::Table,
    /// The staleness that the response reports, in microseconds.
    pub(crate) staleness_us: u64,
}

impl Features {
    /// The values of a feature, one for each item.
    pub(crate) fn column(&self, name: &str) -> Result<&[v1::Value], CallError> {
        let found = self.table.columns.iter().find(|column| column.name == name);
        found
            .map(|column| column.values.as_slice())
            .ok_or_else(|| CallError::NotDone(format!("the response has no column `{name}`")))
    }

    /// The values of a feature as integers, with `absent` for missing ones.
    pub(crate) fn integers(&self, name: &str, absent: i64) -> Result<Vec<i64>, CallError> {
        let values = self.column(name)?.iter();
        Ok(values.map(|value| integer_of(value).unwrap_or(absent)).collect())
    }

    /// The values of a feature as unsigned integers, for counts; 0 for missing ones.
    pub(crate) fn numbers(&self, name: &str) -> Result<Vec<u64>, CallError> {
        let numbers = self.integers(name, 0)?.into_iter();
        Ok(numbers
            .map(|number| u64::try_from(number).unwrap_or(u64::MAX))
            .collect())
    }
}

/// Rows of a view, one for each item, with integer columns.
pub(crate) fn rows(items: &[String], columns: &[(&str, Vec<i64>)]) -> v1::Table {
    let keys = column("item", items.iter().map(|item| text(item)).collect());
    let times = column(
        "event_time",
        items.iter().map(|_| timestamp(EVENT_TIME)).collect(),
    );
    let values = columns
        .iter()
        .map(|(name, numbers)| column(name, numbers.iter().map(|number| integer(*number)).collect()));
    v1::Table {
        columns: [keys, times].into_iter().chain(values).collect(),
        ..v1::Table::default()
    }
}

pub(crate) fn column(name: &str, values: Vec<v1::Value>) -> v1::TableColumn {
    v1::TableColumn {
        name: name.to_owned(),
        values,
    }
}

pub(crate) fn text(text: &str) -> v1::Value {
    v1::Value {
        kind: Some(Kind::StringValue(text.to_owned())),
    }
}

pub(crate) fn integer(number: i64) -> v1::Value {
    v1::Value {
        kind: Some(Kind::Int64Value(number)),
    }
}

pub(crate) fn timestamp(micros: i64) -> v1::Value {
    v1::Value {
        kind: Some(Kind::TimestampMicros(micros)),
    }
}

/// A value as an integer, if it is one. Sums may arrive as floats.
#[allow(clippy::cast_possible_truncation, reason = "sums here are far below 2^53")]
pub(crate) fn integer_of(value: &v1::Value) -> Option<i64> {
    match value.kind {
        Some(Kind::Int64Value(number)) => Some(number),
        Some(Kind::Float64Value(number)) => Some(number as i64),
        _ => None,
    }
}
