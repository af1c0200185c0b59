//! Opens the data directories of a release with the built binary, and then with the release's own binary again.

use std::path::{Path, PathBuf};

use covey_testkit::nodes::Node;
use covey_testkit::terminal::Terminal;

use crate::compat::archives::{ENCRYPTED, assert_encrypted_directory_opens};
use crate::compat::fixture;
use crate::compat::release::{self, QuerySet, Release};
use crate::compat::responses::{CliResponse, assert_compatible, assert_compatible_after_rollback};

/// A node on a copy of a release's data directory, and the two binaries that run it in turn.
struct RollbackFixture<'a> {
    release: &'a Release,
    node: Node,
    released: PathBuf,
    built: PathBuf,
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs releases"]
async fn released_data_opens_returns_the_same_responses_and_can_be_rolled_back() {
    for release in release::all() {
        let root = tempfile::tempdir().unwrap();
        let node = Node::new(root.path(), 1);
        release.data(node.dir());
        let mut fixture = RollbackFixture {
            node,
            released: release.covey(root.path()),
            built: env!("CARGO_BIN_EXE_covey").into(),
            release: &release,
        };
        fixture.assert_responses_survive_upgrade_and_rollback().await;
        fixture.assert_new_writes_survive_rollback().await;
    }
}

#[tokio::test]
#[ignore = "needs releases"]
async fn the_encrypted_directory_of_a_release_can_be_rolled_back() {
    let built = Path::new(env!("CARGO_BIN_EXE_covey"));
    for release in release::with_file(ENCRYPTED) {
        let root = tempfile::tempdir().unwrap();
        let released = release.covey(root.path());
        assert_encrypted_directory_opens(&release, &[built, released.as_path()]).await;
    }
}

impl RollbackFixture<'_> {
    /// The built binary must return the recorded responses to both the current and the released CLI. After a rollback, the
    /// release must return them too.
    async fn assert_responses_survive_upgrade_and_rollback(&mut self) {
        let recorded = self.release.recorded_responses(QuerySet::Data);
        assert!(recorded.len() > 20, "only {} responses were read", recorded.len());
        self.start(&self.built.clone()).await;
        for cli in [&self.built, &self.released] {
            assert_compatible(&self.release.commit, &recorded, || self.query(cli));
        }
        self.stop().await;
        self.start(&self.released.clone()).await;
        assert_compatible(&self.release.commit, &recorded, || self.query(&self.released));
        self.stop().await;
    }

    /// The release must read every kind of object that the built binary has written, and return the same responses.
    async fn assert_new_writes_survive_rollback(&mut self) {
        let query_all = |fixture: &Self| -> Vec<CliResponse> {
            let terminal = Terminal::with_binary(&fixture.released, &fixture.node);
            [
                fixture.release.query(&terminal, QuerySet::Data),
                fixture::query(&terminal),
            ]
            .concat()
        };
        self.start(&self.built.clone()).await;
        fixture::create(&Terminal::new(&self.node), &self.node, 1).await;
        let written = query_all(self);
        self.stop().await;
        self.start(&self.released.clone()).await;
        assert_compatible_after_rollback(&self.release.commit, &written, || query_all(self));
        self.stop().await;
    }

    /// Runs the release's queries with the CLI of this binary.
    fn query(&self, covey: &Path) -> Vec<CliResponse> {
        self.release
            .query(&Terminal::with_binary(covey, &self.node), QuerySet::Data)
    }

    /// Starts the node with this binary, and waits until it leads its groups and serves its models.
    async fn start(&mut self, covey: &Path) {
        self.node.set_binary(covey);
        self.node.start(None);
        self.release.wait_until_serving(&self.node).await;
    }

    async fn stop(&mut self) {
        assert!(self.node.stop().await, "{}", self.node.log());
    }
}
