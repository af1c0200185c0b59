//! Small and large messages use separate streams, so that no vote, heartbeat or short append waits behind megabytes.
//!
//! A lane is one such stream, on a separate connection. To the peer it is an ordinary `Exchange` call, of which it serves any
//! number. So nodes of the first release interoperate without supporting lanes.

use std::time::Duration;

use crate::config::HostConfig;

/// One of the two streams to a peer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Lane {
    /// Votes, heartbeats, short appends, forwarded proposals and reads.
    Small,
    /// Messages of at least [`HostConfig::large_message_bytes`] bytes.
    Large,
}

impl Lane {
    /// The lane for a message of this size that need not stay in order with others.
    pub(super) fn for_size(bytes: usize, config: &HostConfig) -> Self {
        if bytes >= config.large_message_bytes { Self::Large } else { Self::Small }
    }

    /// Bytes after which a frame is full, unless a single message is larger. A heartbeat waits behind at most a few frames.
    pub(super) fn frame_bytes_max(self) -> usize {
        match self {
            Self::Small => 256 << 10,
            Self::Large => 1 << 20,
        }
    }

    /// The response timeout for an append message.
    pub(super) fn response_timeout(self, config: &HostConfig) -> Duration {
        match self {
            Self::Small => config.append_timeout,
            Self::Large => config.large_timeout,
        }
    }
}
