//! The payload of Covey's Arrow Flight tickets. All other Flight types come from the `arrow-flight` crate.
//!
//! That crate has no descriptors, so `arrow/flight.proto` describes the served subset for authorization, memory accounting, JSON and
//! reflection.

/// The rows that a ticket selects. It must match `Ticket.Rows` in `arrow/flight.proto`, through which `DoGet` is authorized.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct TicketRows {
    /// The view name.
    #[prost(string, tag = "1")]
    pub view: String,
    /// Whether to read the full history instead of the latest rows.
    #[prost(bool, tag = "2")]
    pub history: bool,
}

#[cfg(test)]
mod tests {
    use prost::Message as _;
    use prost_reflect::{DescriptorPool, DynamicMessage, Value};

    use super::TicketRows;

    #[test]
    fn the_ticket_payload_matches_its_descriptor() {
        let pool = DescriptorPool::decode(crate::FILE_DESCRIPTOR_SET).unwrap();
        let descriptor = pool.get_message_by_name("arrow.flight.protocol.Ticket.Rows");
        let mut expected = DynamicMessage::new(descriptor.unwrap());
        expected.set_field_by_name("view", Value::String("people".to_owned()));
        expected.set_field_by_name("history", Value::Bool(true));
        let rows = TicketRows {
            view: "people".to_owned(),
            history: true,
        };
        assert_eq!(rows.encode_to_vec(), expected.encode_to_vec());
    }
}
