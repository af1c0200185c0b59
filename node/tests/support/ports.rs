//! Free ports on loopback for the nodes of a test binary.

use std::collections::BTreeSet;
use std::net::TcpListener;
use std::sync::Mutex;

/// An unused port that no earlier call has returned. The system may offer a port again before the node that it was meant for
/// listens there.
pub(crate) fn free_port() -> u16 {
    static GIVEN: Mutex<BTreeSet<u16>> = Mutex::new(BTreeSet::new());
    loop {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let port = listener.local_addr().unwrap().port();
        if GIVEN.lock().unwrap().insert(port) {
            return port;
        }
    }
}
