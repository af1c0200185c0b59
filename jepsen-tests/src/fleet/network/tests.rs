//! Tests of the packet counter, and of connectivity on machines with strict firewall rules.

use std::fs::File;
use std::net::{SocketAddr, TcpStream};
use std::os::fd::AsFd as _;
use std::thread::{self, JoinHandle};

use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};

use super::*;

/// Time limit for a connection that should succeed.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

#[test]
fn dropped_packets_are_added_up_over_the_rules() {
    let listing = "Chain f3 (1 references)\n    pkts      bytes target     prot opt in     out     source\n      \
                  12      720 DROP       0    --  *      *       10.1.2.11            0.0.0.0/0\n       \
                  3      180 DROP       0    --  *      *       10.1.2.12            0.0.0.0/0\n";
    assert_eq!(dropped_packets(listing), 15);
}

/// A network namespace that represents a whole machine.
struct Machine(String);

impl Machine {
    async fn without_forwarding() -> Result<Self> {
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
        run_cleanup("ip", &["netns", "del", &self.0]);
    }
}

/// Runs `work` on a thread that has entered a namespace.
fn spawn_in_namespace<T, F>(namespace: PathBuf, work: F) -> JoinHandle<T>
where
    T: Send + 'static,
    F: FnOnce() -> T + Send + 'static,
{
    thread::spawn(move || {
        let namespace = File::open(namespace).unwrap();
        move_into_link_name_space(namespace.as_fd(), Some(LinkNameSpaceType::Network)).unwrap();
        work()
    })
}

/// Creates a network in the current namespace. Returns whether a node and a client can reach another node in it.
fn check_connectivity() -> (bool, bool) {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let network = runtime.unwrap().block_on(Namespaces::create(2)).unwrap();
    let address: SocketAddr = format!("{}:{PEER_PORT}", network.address(1)).parse().unwrap();
    let listener = spawn_in_namespace(network.namespace_path(1), move || {
        TcpListener::bind(address).unwrap()
    });
    // The listener stays in its namespace. The kernel completes connections in the backlog, so nothing has to accept them.
    let _listener = listener.join().unwrap();
    let call = move || TcpStream::connect_timeout(&address, CONNECT_TIMEOUT).is_ok();
    (
        spawn_in_namespace(network.namespace_path(2), call)
            .join()
            .unwrap(),
        call(),
    )
}

#[tokio::test]
#[ignore = "needs namespaces"]
async fn nodes_reach_each_other_on_a_machine_that_forbids_forwarding() {
    let machine = Machine::without_forwarding().await.unwrap();
    let namespace = Path::new(NETNS_DIR).join(&machine.0);
    assert_eq!(
        spawn_in_namespace(namespace, check_connectivity).join().unwrap(),
        (true, true)
    );
}
