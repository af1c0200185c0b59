//! A single-node cluster, which runs as a separate process during a test.

use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::{Child, Command, Stdio};

use covey_proto::v1::features_client::FeaturesClient;
use covey_proto::v1::registry_client::RegistryClient;
use covey_testkit::nodes::free_address;
use tempfile::TempDir;
use tonic::transport::Channel;

/// The running node. Dropping the value kills the process and deletes its data.
pub(crate) struct Server {
    process: Child,
    endpoint: String,
    data: TempDir,
}

impl Server {
    /// Initialises a cluster with `groups` data groups and starts its node.
    pub(crate) fn start(groups: u64) -> Self {
        let data = TempDir::new().unwrap();
        let init = covey(data.path())
            .args(["init", "--groups", &groups.to_string()])
            .output()
            .unwrap();
        assert!(init.status.success(), "{}", String::from_utf8_lossy(&init.stderr));
        let (api, peer) = (free_address(), free_address());
        let mut start = covey(data.path());
        start.args(["start", "--api-listen", &api, "--peer-listen", &peer]);
        let mut process = start.stderr(Stdio::piped()).spawn().unwrap();
        let mut lines = BufReader::new(process.stderr.take().unwrap()).lines();
        let ready = lines
            .by_ref()
            .map_while(Result::ok)
            .find(|line| line.contains("ready"));
        assert!(ready.is_some(), "the node exited before it was ready");
        // Reads and discards the remaining output, because a full pipe would block the node.
        std::thread::spawn(move || lines.for_each(drop));
        Self {
            process,
            endpoint: format!("http://{api}"),
            data,
        }
    }

    /// A feature store client.
    pub(crate) async fn features(&self) -> FeaturesClient<Channel> {
        FeaturesClient::new(self.channel().await)
    }

    /// A registry client.
    pub(crate) async fn registry(&self) -> RegistryClient<Channel> {
        RegistryClient::new(self.channel().await)
    }

    /// The node's data directory.
    pub(crate) fn data(&self) -> &Path {
        self.data.path()
    }

    /// A connection to the node.
    pub(crate) async fn channel(&self) -> Channel {
        Channel::from_shared(self.endpoint.clone())
            .unwrap()
            .connect()
            .await
            .unwrap()
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        // An error means that the process has already exited.
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

fn covey(data: &Path) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_covey"));
    for (name, _) in std::env::vars().filter(|(name, _)| name.starts_with("COVEY_")) {
        command.env_remove(name);
    }
    command
        .env("COVEY_DATA_DIR", data.join("node"))
        .env("COVEY_LOG", "info,openraft=warn");
    command
}
