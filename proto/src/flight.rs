//! The payload of Covey's Arrow Flight tickets. All other Flight types come from the `arrow-flight` crate.
//!
//! That crate has no descriptors, so `arrow/flight.proto` describes the served subset for authorization, memory accounting, JSON and
//! reflection.

/// The rows that a ticket selects. It must match `Ticket.Rows` in `arrow/flight.proto`, through which `DoGet` and `DoExchange` are
/// authorized. Exactly one of the names is set.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct TicketRows {
    /// The view name.
    #[prost(string, tag = "1")]
    pub view: String,
    /// Whether to read the full history instead of the latest rows.
    #[prost(bool, tag = "2")]
    pub history: bool,
    /// The dataset name.
    #[prost(string, tag = "70")]
    pub dataset: String,
    /// The ID of a batch prediction job.
    #[prost(string, tag = "71")]
    pub job: String,
    /// The deployment whose prediction log is read.
    #[prost(string, tag = "72")]
    pub predictions: String,
    /// The feature service that is joined to the client's rows.
    #[prost(string, tag = "73")]
    pub join: String,
    /// The deployment that scores the client's rows.
    #[prost(string, tag = "74")]
    pub score: String,
    /// The output columns, in order; empty for all.
    #[prost(string, repeated, tag = "75")]
    pub columns: Vec<String>,
    /// Inclusive lower bounds of the rows' time, from the command and the endpoint. All of them apply.
    #[prost(sfixed64, repeated, packed = "false", tag = "76")]
    pub from_micros: Vec<i64>,
    /// Exclusive upper bounds, likewise.
    #[prost(sfixed64, repeated, packed = "false", tag = "77")]
    pub until_micros: Vec<i64>,
    /// The column with each row's time in a file, or in the client's rows.
    #[prost(string, tag = "78")]
    pub time_column: String,
    /// Whether the client's rows hold the model's inputs.
    #[prost(bool, tag = "79")]
    pub raw: bool,
    /// The pinned state. The tickets of path descriptors have none.
    #[prost(message, optional, tag = "80")]
    pub snapshot: Option<TicketSnapshot>,
}

/// The state that a ticket pins. It must match `Ticket.Snapshot` in `arrow/flight.proto`.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct TicketSnapshot {
    /// The ID of the cluster that issued the ticket, in hexadecimal.
    #[prost(string, tag = "1")]
    pub cluster: String,
    /// The groups to read.
    #[prost(uint64, repeated, tag = "2")]
    pub groups: Vec<u64>,
    /// The log index of each of `groups`.
    #[prost(uint64, repeated, tag = "3")]
    pub indexes: Vec<u64>,
    /// The IDs of the views, which change when a bulk load replaces their rows.
    #[prost(uint32, repeated, tag = "4")]
    pub view_ids: Vec<u32>,
    /// The dataset version, service revision or model version.
    #[prost(uint64, tag = "5")]
    pub version: u64,
    /// The model name, or the SHA-256 hash of the file.
    #[prost(string, tag = "6")]
    pub identity: String,
    /// The time for rows without their own, or the time at which labels are evaluated.
    #[prost(int64, tag = "7")]
    pub at_micros: i64,
    /// The row groups of a file.
    #[prost(uint32, repeated, tag = "8")]
    pub row_groups: Vec<u32>,
    /// The input columns of a prediction log, each as `TYPE NAME`.
    #[prost(string, repeated, tag = "9")]
    pub inputs: Vec<String>,
    /// The hash of a deployment's outputs and ensemble, if it has either.
    #[prost(string, tag = "10")]
    pub definition: String,
}

#[cfg(test)]
mod tests {
    use prost::Message as _;
    use prost_reflect::{DescriptorPool, DynamicMessage, Value};

    use super::TicketRows;

    fn described() -> DynamicMessage {
        let pool = DescriptorPool::decode(crate::FILE_DESCRIPTOR_SET).unwrap();
        let descriptor = pool.get_message_by_name("arrow.flight.protocol.Ticket.Rows");
        DynamicMessage::new(descriptor.unwrap())
    }

    #[test]
    fn the_ticket_payload_matches_its_descriptor() {
        let mut expected = described();
        expected.set_field_by_name("view", Value::String("people".to_owned()));
        expected.set_field_by_name("history", Value::Bool(true));
        for name in ["dataset", "job", "predictions", "join", "score"] {
            expected.set_field_by_name(name, Value::String(name.to_owned()));
        }
        expected.set_field_by_name("from_micros", Value::List(vec![Value::I64(-1), Value::I64(2)]));
        let rows = TicketRows {
            view: "people".to_owned(),
            history: true,
            dataset: "dataset".to_owned(),
            job: "job".to_owned(),
            predictions: "predictions".to_owned(),
            join: "join".to_owned(),
            score: "score".to_owned(),
            from_micros: vec![-1, 2],
            ..TicketRows::default()
        };
        assert_eq!(rows.encode_to_vec(), expected.encode_to_vec());
    }
}
