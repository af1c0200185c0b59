//! The two librdkafka calls that `rdkafka` does not wrap: topic IDs, and headers with arbitrary names.

#![allow(unsafe_code)]

use std::ffi::CStr;
use std::ptr;
use std::time::Duration;

use rdkafka::bindings as sys;
use rdkafka::consumer::Consumer as _;
use rdkafka::message::BorrowedMessage;

use super::client::Client;

const NO_ERROR: sys::rd_kafka_resp_err_t = sys::rd_kafka_resp_err_t::RD_KAFKA_RESP_ERR_NO_ERROR;

/// Copies the headers of a message. Iterating over them with `rdkafka` panics on a name that is not UTF-8.
pub(super) fn headers(message: &BorrowedMessage<'_>) -> Vec<(String, Option<Vec<u8>>)> {
    let mut list = ptr::null_mut();
    let mut headers = Vec::new();
    let mut name = ptr::null();
    let mut value = ptr::null();
    let mut size = 0;
    // SAFETY: the message owns the list with its names and values, and outlives this block. Each output is read only after success.
    unsafe {
        if sys::rd_kafka_message_headers(message.ptr(), &raw mut list) != NO_ERROR {
            return headers;
        }
        while sys::rd_kafka_header_get_all(list, headers.len(), &raw mut name, &raw mut value, &raw mut size)
            == NO_ERROR
        {
            let bytes =
                (!value.is_null()).then(|| std::slice::from_raw_parts(value.cast::<u8>(), size).to_vec());
            headers.push((CStr::from_ptr(name).to_string_lossy().into_owned(), bytes));
        }
    }
    headers
}

/// The ID of a topic according to this broker; `None` if it gives none within the timeout. Blocks.
pub(super) fn topic_id(client: &Client, topic: &CStr, broker: i32, timeout: Duration) -> Option<u128> {
    let native = client.client().native_ptr();
    let mut names = [topic.as_ptr()];
    let millis = i32::try_from(timeout.as_millis()).unwrap_or(i32::MAX);
    // SAFETY: the client outlives this block. Each object is created here and destroyed once, after its last use; the request copies
    // the names and options. With a size of zero, nothing is written to the error buffers.
    unsafe {
        let queue = sys::rd_kafka_queue_new(native);
        let topics = sys::rd_kafka_TopicCollection_of_topic_names(names.as_mut_ptr(), names.len());
        let operation = sys::rd_kafka_admin_op_t::RD_KAFKA_ADMIN_OP_DESCRIBETOPICS;
        let options = sys::rd_kafka_AdminOptions_new(native, operation);
        sys::rd_kafka_AdminOptions_set_request_timeout(options, millis, ptr::null_mut(), 0);
        // The default is the controller, which not every broker names.
        sys::rd_kafka_AdminOptions_set_broker(options, broker, ptr::null_mut(), 0);
        sys::rd_kafka_DescribeTopics(native, topics, options, queue);
        // The request's own timeout produces an event.
        let event = sys::rd_kafka_queue_poll(queue, millis.saturating_mul(2));
        let mut id = None;
        if !event.is_null() {
            id = described_id(event);
            sys::rd_kafka_event_destroy(event);
        }
        sys::rd_kafka_AdminOptions_destroy(options);
        sys::rd_kafka_TopicCollection_destroy(topics);
        sys::rd_kafka_queue_destroy(queue);
        id
    }
}

/// The ID of the first topic in a response. Brokers without topic IDs give zero.
///
/// # Safety
/// `event` must point to a live event.
unsafe fn described_id(event: *mut sys::rd_kafka_event_t) -> Option<u128> {
    // SAFETY: the event owns the result and its descriptions, of which there are `count`.
    unsafe {
        let result = sys::rd_kafka_event_DescribeTopics_result(event);
        if result.is_null() || sys::rd_kafka_event_error(event) != NO_ERROR {
            return None;
        }
        let mut count = 0;
        let topics = sys::rd_kafka_DescribeTopics_result_topics(result, &raw mut count);
        if count == 0 || !sys::rd_kafka_TopicDescription_error(*topics).is_null() {
            return None;
        }
        let id = sys::rd_kafka_TopicDescription_topic_id(*topics);
        let high = sys::rd_kafka_Uuid_most_significant_bits(id).cast_unsigned();
        let low = sys::rd_kafka_Uuid_least_significant_bits(id).cast_unsigned();
        Some((u128::from(high) << 64) | u128::from(low)).filter(|id| *id != 0)
    }
}
