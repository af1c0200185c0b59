//! Tests of the packet counter, and of connectivity on machines with strict firewall rules.

use std::fs::File;
use std::net::{SocketAddr, TcpStream};
use std::os::fd::AsFd as _;
use std::thread::{self, JoinHandle};

use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};

use super::*;

/// Time limit for a connection that should succeed.
const REACHED_WITHIN: Duration = Duration::from_secs(5);

#[test]
fn dropped_packets_are_added_up_over_the_rules() {
    let listed = "Chain f3 (1 references)\n    pkts      bytes target     prot opt in     out     source\n      \
                  12      720 DROP       0    --  *      *       10.1.2.11            0.0.0.0/0\n       \
                  3      180 DROP       0    --  *      *       10.1.2.12            0.0.0.0/0\n";
    assert_eq!(dropped_packets(listed), 15);
}

/// A network namespace that represents a whole machine.
struct Machine(String);

impl Machine {
    async fn that_forbids_forwarding() -> Result<Self> {
        let machine = Self(format!("cjm{}", process::id()));
        run("ip", &["netns", "add", &machine.0]).await?;
        let policy = [
            "netns", "exec", &machine.0, "iptables", "-w", "-P", "FORWARD", "DROP",
        ];
        run("ip", &policy).await?;
        Ok(machine)
    }
}

impl Drop for Machine {
    fn drop(&mut self) {
        run_at_the_end("ip", &["netns", "del", &self.0]);
    }
}

/// Runs `work` on a thread that has entered a namespace.
fn within<T, F>(entrance: PathBuf, work: F) -> JoinHandle<T>
where
    T: Send + 'static,
    F: FnOnce() -> T + Send + 'static,
{
    thread::spawn(move || {
        let entrance = File::open(entrance).unwrap();
        move_into_link_name_space(entrance.as_fd(), Some(LinkNameSpaceType::Network)).unwrap();
        work()
    })
}

/// Creates a network in the current namespace. Returns whether a node and a client can reach another node in it.
fn reached() -> (bool, bool) {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let network = runtime.unwrap().block_on(Namespaces::make(2)).unwrap();
    let address: SocketAddr = format!("{}:{PEER_PORT}", network.address(1)).parse().unwrap();
    let listener = within(network.entrance(1), move || TcpListener::bind(address).unwrap());
    // The listener stays in its namespace. The kernel completes connections in the backlog, so nothing has to accept them.
    let _listener = listener.join().unwrap();
    let call = move || TcpStream::connect_timeout(&address, REACHED_WITHIN).is_ok();
    (within(network.entrance(2), call).join().unwrap(), call())
}

#[tokio::test]
#[ignore = "needs namespaces"]
async fn nodes_reach_each_other_on_a_machine_that_forbids_forwarding() {
    let machine = Machine::that_forbids_forwarding().await.unwrap();
    let entrance = Path::new(ENTRANCES).join(&machine.0);
    assert_eq!(within(entrance, reached).join().unwrap(), (true, true));
}
