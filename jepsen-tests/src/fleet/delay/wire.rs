//! The messages of the kernel's packet queues: `include/uapi/linux/netfilter/nfnetlink_queue.h` over netlink.

/// The netlink subsystem of the queues, in the upper byte of a message's type.
const QUEUE: u16 = 3 << 8;
const PACKET: u16 = QUEUE;
const VERDICT: u16 = QUEUE | 1;
const CONFIG: u16 = QUEUE | 2;
/// The message type of an acknowledgement.
const ERROR: u16 = 2;

/// `NLM_F_REQUEST` and `NLM_F_ACK`.
const REQUEST: u16 = 1;
const ACKNOWLEDGE: u16 = 4;

/// The lengths of `nlmsghdr` and `nfgenmsg`.
const HEADER: usize = 16;
const FAMILY: usize = 4;
/// The length of an attribute's header, which has its length and type.
const ATTRIBUTE: usize = 4;

/// `NFQA_PACKET_HDR`, `NFQA_VERDICT_HDR`.
const PACKET_HEADER: u16 = 1;
const VERDICT_HEADER: u16 = 2;
/// `NFQA_CFG_CMD` with `NFQNL_CFG_CMD_BIND`, `NFQA_CFG_PARAMS` with `NFQNL_COPY_META`, `NFQA_CFG_QUEUE_MAXLEN`.
const COMMAND: u16 = 1;
const PARAMETERS: u16 = 2;
const LENGTH_MAX: u16 = 3;
/// `NFQA_CFG_MASK`, `NFQA_CFG_FLAGS`, and the flag `NFQA_CFG_F_GSO`: the kernel need not split large packets before it queues
/// them.
const MASK: u16 = 4;
const FLAGS: u16 = 5;
const GSO: u32 = 1 << 2;
/// `NF_ACCEPT`.
const ACCEPT: u32 = 1;

/// A message from the kernel.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum KernelMessage {
    /// A packet waits for a verdict.
    Packet {
        /// The number of the queue.
        queue: u16,
        /// The packet's id, which the verdict must contain.
        id: u32,
    },
    /// The result of a request: 0, or a negative error number.
    Ack(i32),
}

/// Binds a queue with a limit of packets. The kernel sends no packet contents, and responds with [`KernelMessage::Ack`].
pub(super) fn bind(queue: u16, packets_max: u32) -> Vec<u8> {
    let mut attributes = attribute(COMMAND, &[1, 0, 0, 0]);
    attributes.extend(attribute(PARAMETERS, &[0, 0, 0, 0, 1]));
    attributes.extend(attribute(LENGTH_MAX, &packets_max.to_be_bytes()));
    attributes.extend(attribute(MASK, &GSO.to_be_bytes()));
    attributes.extend(attribute(FLAGS, &GSO.to_be_bytes()));
    message(CONFIG, REQUEST | ACKNOWLEDGE, queue, &attributes)
}

/// Accepts a packet, so that the kernel delivers it.
pub(super) fn accept(queue: u16, id: u32) -> Vec<u8> {
    let verdict = [ACCEPT.to_be_bytes(), id.to_be_bytes()].concat();
    message(VERDICT, REQUEST, queue, &attribute(VERDICT_HEADER, &verdict))
}

/// Parses all messages of one read; those of other types are skipped.
pub(super) fn parse(mut bytes: &[u8]) -> Vec<KernelMessage> {
    let mut messages = Vec::new();
    while let Some(length) = u32_at(bytes, 0).map(|length| length as usize) {
        if length < HEADER {
            break;
        }
        let Some(message) = bytes.get(..length) else {
            break;
        };
        messages.extend(parse_one(message));
        bytes = bytes.get(padded(length)..).unwrap_or_default();
    }
    messages
}

fn parse_one(message: &[u8]) -> Option<KernelMessage> {
    let kind = u16_at(message, 4)?;
    let body = message.get(HEADER..)?;
    match kind {
        ERROR => Some(KernelMessage::Ack(u32_at(body, 0)?.cast_signed())),
        PACKET => {
            let queue = u16::from_be(u16_at(body, 2)?);
            let mut attributes = body.get(FAMILY..)?;
            loop {
                let length = usize::from(u16_at(attributes, 0)?);
                let kind = u16_at(attributes, 2)?;
                if kind == PACKET_HEADER {
                    let id = u32::from_be(u32_at(attributes, ATTRIBUTE)?);
                    return Some(KernelMessage::Packet { queue, id });
                }
                attributes = attributes.get(padded(length.max(ATTRIBUTE))..)?;
            }
        }
        _ => None,
    }
}

fn message(kind: u16, flags: u16, queue: u16, attributes: &[u8]) -> Vec<u8> {
    let length = u32::try_from(HEADER + FAMILY + attributes.len()).expect("a message is short");
    let mut bytes = length.to_ne_bytes().to_vec();
    bytes.extend(kind.to_ne_bytes());
    bytes.extend(flags.to_ne_bytes());
    // Sequence number and port id stay 0: one socket sends all requests, and their responses arrive in order.
    bytes.extend([0; 8]);
    bytes.extend([0, 0]);
    bytes.extend(queue.to_be_bytes());
    bytes.extend(attributes);
    bytes
}

fn attribute(kind: u16, value: &[u8]) -> Vec<u8> {
    let length = u16::try_from(ATTRIBUTE + value.len()).expect("an attribute is short");
    let mut bytes = length.to_ne_bytes().to_vec();
    bytes.extend(kind.to_ne_bytes());
    bytes.extend(value);
    bytes.resize(padded(bytes.len()), 0);
    bytes
}

/// Messages and attributes begin at multiples of four.
fn padded(length: usize) -> usize {
    length.next_multiple_of(4)
}

fn u16_at(bytes: &[u8], at: usize) -> Option<u16> {
    Some(u16::from_ne_bytes(*bytes.get(at..)?.first_chunk()?))
}

fn u32_at(bytes: &[u8], at: usize) -> Option<u32> {
    Some(u32::from_ne_bytes(*bytes.get(at..)?.first_chunk()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn consecutive_packets_and_acks_are_parsed() {
        let header = |id: u32| [id.to_be_bytes().as_slice(), &[8, 0, 1]].concat();
        let mut read = message(
            PACKET,
            0,
            3,
            &[attribute(9, &[7]), attribute(PACKET_HEADER, &header(41))].concat(),
        );
        read.extend(message(PACKET, 0, 258, &attribute(PACKET_HEADER, &header(42))));
        let mut error = 24_u32.to_ne_bytes().to_vec();
        error.extend(ERROR.to_ne_bytes());
        error.extend([0; 10]);
        error.extend((-1_i32).to_ne_bytes());
        error.extend([0; 4]);
        read.extend(error);
        let messages = [
            KernelMessage::Packet { queue: 3, id: 41 },
            KernelMessage::Packet { queue: 258, id: 42 },
            KernelMessage::Ack(-1),
        ];
        assert_eq!(parse(&read), messages);
    }

    #[test]
    fn truncated_and_empty_messages_are_skipped() {
        let whole = accept(1, 2);
        assert_eq!(parse(&whole[..whole.len() - 1]), []);
        assert_eq!(parse(&[0; 64]), []);
    }

    #[test]
    fn verdict_length_matches_its_header() {
        let verdict = accept(2, 7);
        assert_eq!(u32_at(&verdict, 0), Some(verdict.len() as u32));
        assert_eq!(verdict.len(), 32);
        assert_eq!(verdict[24..], [0, 0, 0, 1, 0, 0, 0, 7]);
    }
}
