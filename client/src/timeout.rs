//! The timeout of long-running calls.

use std::time::Duration;

use tonic::Request;

/// The timeout of a call that scans a lot of data without reporting progress.
const LONG_TIMEOUT: Duration = Duration::from_secs(6 * 3600);

/// Wraps `message` in a request that may take hours.
pub fn with_long_timeout<T>(message: T) -> Request<T> {
    let mut request = Request::new(message);
    request.set_timeout(LONG_TIMEOUT);
    request
}
