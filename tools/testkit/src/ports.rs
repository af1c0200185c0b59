//! Loopback ports that are unique across concurrent test processes.
//!
//! A process reserves a block of ports by listening on the first one until it exits. The blocks are below Linux's ephemeral range, so
//! the kernel does not assign a node's port to another socket while the node is stopped.

use std::net::{Ipv4Addr, TcpListener};
use std::ops::Range;

use parking_lot::Mutex;

const FIRST_PORT: u16 = 20_000;
const BLOCK_PORTS: u16 = 40;
const BLOCKS: u16 = 240;

struct Block {
    _reservation: TcpListener,
    unused: Range<u16>,
}

/// An unused port that no earlier call has returned, in this process or in another running one.
pub fn free_port() -> u16 {
    static RESERVED: Mutex<Vec<Block>> = Mutex::new(Vec::new());
    let mut blocks = RESERVED.lock();
    loop {
        if let Some(block) = blocks.last_mut()
            && let Some(port) = block.unused.find(|port| listen(*port).is_some())
        {
            return port;
        }
        blocks.push(reserve());
    }
}

fn reserve() -> Block {
    // Starting at the process ID makes it unlikely that a block is reused right after its release.
    let start = u16::try_from(std::process::id() % u32::from(BLOCKS)).unwrap();
    let block = (start..BLOCKS).chain(0..start).find_map(|index| {
        let first = FIRST_PORT + index * BLOCK_PORTS;
        listen(first).map(|listener| Block {
            _reservation: listener,
            unused: first + 1..first + BLOCK_PORTS,
        })
    });
    block.expect("there are more blocks than concurrent tests")
}

fn listen(port: u16) -> Option<TcpListener> {
    TcpListener::bind((Ipv4Addr::LOCALHOST, port)).ok()
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn ports_are_unique_and_outside_the_blocks_of_others() {
        let other = reserve();
        let ports: BTreeSet<u16> = (0..100).map(|_| free_port()).collect();
        assert_eq!(ports.len(), 100);
        assert!(!ports.iter().any(|port| other.unused.contains(port)));
    }
}
