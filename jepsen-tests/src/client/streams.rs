//! The calls that declare, write and read a stored stream. Each sends one request, without retries.

use std::time::Duration;

use covey_proto::v1;
use covey_proto::v1::consistency::{Kind, Linearizable};
use covey_proto::v1::features_client::FeaturesClient;
use tonic::Response;

use super::{CallError, Client, DEADLINE, consistency, integer_of};

/// The deadline of a final read, which may cover the events of a whole run.
const READ_DEADLINE: Duration = Duration::from_secs(30);

impl Client {
    /// Pushes rows. With a `short_deadline`, a timeout is expected, so errors are not reported to the recorder.
    pub(crate) async fn push_events(
        &mut self,
        request: v1::PushRequest,
        short_deadline: Option<Duration>,
    ) -> Result<v1::PushReply, CallError> {
        let deadline = short_deadline.unwrap_or(DEADLINE);
        let request = Self::request_within(deadline, request);
        let result = self
            .call_within(deadline, async |channel| {
                FeaturesClient::new(channel).push(request).await
            })
            .await;
        if let (Err(error), None) = (&result, short_deadline) {
            self.report(error);
        }
        result
    }

    /// Declares objects. A backfill may outlast the deadline, so errors are not reported to the recorder.
    pub(crate) async fn apply_catalog(
        &mut self,
        request: v1::ApplyCatalogRequest,
    ) -> Result<v1::ApplyCatalogReply, CallError> {
        let request = Self::request(request);
        self.call_within(DEADLINE, async |channel| {
            FeaturesClient::new(channel).apply_catalog(request).await
        })
        .await
    }

    /// Reads the current version of every event in a view, in pages.
    pub(crate) async fn read_events(&mut self, view: &str) -> Result<Vec<v1::Table>, CallError> {
        let request = v1::ReadRowsRequest {
            view: view.to_owned(),
            history: true,
            ..v1::ReadRowsRequest::default()
        };
        let request = Self::request_within(READ_DEADLINE, request);
        self.call_within(READ_DEADLINE, async |channel| {
            let mut replies = FeaturesClient::new(channel)
                .read_rows(request)
                .await?
                .into_inner();
            let mut pages = Vec::new();
            while let Some(reply) = replies.message().await? {
                pages.extend(reply.rows);
            }
            Ok(Response::new(pages))
        })
        .await
    }

    /// Reads the only feature of a service linearizably, for each key as of its own time. A null counts as 0.
    pub(crate) async fn read_as_of(
        &mut self,
        service: &str,
        keys: v1::TableColumn,
        as_of_micros: Vec<i64>,
    ) -> Result<Vec<i64>, CallError> {
        let request = v1::GetOnlineFeaturesRequest {
            service: service.to_owned(),
            entities: Some(v1::Table {
                columns: vec![keys],
                ..v1::Table::default()
            }),
            as_of_micros,
            consistency: Some(consistency(Kind::Linearizable(Linearizable {}))),
            packed: false,
            extended_statuses: true,
            max_input_lag_micros: None,
        };
        let request = Self::request_within(READ_DEADLINE, request);
        let reply = self
            .call_within(READ_DEADLINE, async |channel| {
                FeaturesClient::new(channel).get_online_features(request).await
            })
            .await?;
        let feature = reply
            .features
            .unwrap_or_default()
            .columns
            .pop()
            .unwrap_or_default();
        Ok(feature
            .values
            .iter()
            .map(|value| integer_of(value).unwrap_or(0))
            .collect())
    }
}
