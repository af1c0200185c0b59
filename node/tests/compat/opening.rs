//! Opens the data directory of a release with the built binary, and then with the release's own binary again.

use std::path::{Path, PathBuf};

use covey_testkit::nodes::{Node, until};

use crate::compat::answers::{Answer, assert_kept};
use crate::compat::release::{self, Questions, Release};
use crate::compat::terminal::Terminal;
use crate::compat::world;

/// A node on a copy of a release's data directory, and the two binaries that run it in turn.
struct Copy<'a> {
    release: &'a Release,
    node: Node,
    released: PathBuf,
    built: PathBuf,
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs releases"]
async fn what_a_release_stored_opens_and_answers_as_it_did_and_the_way_back_is_free() {
    for release in release::all() {
        let root = tempfile::tempdir().unwrap();
        let node = Node::new(root.path(), 1);
        release.data(node.dir());
        let mut copy = Copy {
            node,
            released: release.covey(root.path()),
            built: env!("CARGO_BIN_EXE_covey").into(),
            release: &release,
        };
        copy.answers_as_recorded_and_lets_go_back().await;
        copy.lets_go_back_with_what_was_written_meanwhile().await;
    }
}

impl Copy<'_> {
    /// The built binary must return the recorded responses to both the current and the released CLI. After a rollback, the
    /// release must return them too.
    async fn answers_as_recorded_and_lets_go_back(&mut self) {
        let recorded = self.release.answers(Questions::Data);
        assert!(recorded.len() > 20, "only {} responses were read", recorded.len());
        self.start(&self.built.clone()).await;
        for typed in [&self.built, &self.released] {
            assert_kept(&self.release.commit, &recorded, || self.ask(typed));
        }
        self.stop().await;
        self.start(&self.released.clone()).await;
        assert_kept(&self.release.commit, &recorded, || self.ask(&self.released));
        self.stop().await;
    }

    /// The release must read every kind of object that the built binary has written, and return the same responses.
    async fn lets_go_back_with_what_was_written_meanwhile(&mut self) {
        let everything = |copy: &Self| -> Vec<Answer> {
            let terminal = Terminal::with(&copy.released, &copy.node);
            [
                copy.release.ask(&terminal, Questions::Data),
                world::ask(&terminal),
            ]
            .concat()
        };
        self.start(&self.built.clone()).await;
        world::make(&Terminal::at(&self.node), &self.node, 1).await;
        let written = everything(self);
        self.stop().await;
        self.start(&self.released.clone()).await;
        assert_kept(&self.release.commit, &written, || everything(self));
        self.stop().await;
    }

    /// Runs the release's queries with the CLI of this binary.
    fn ask(&self, covey: &Path) -> Vec<Answer> {
        self.release
            .ask(&Terminal::with(covey, &self.node), Questions::Data)
    }

    /// Starts the node with this binary, and waits until it leads its groups and serves its models.
    async fn start(&mut self, covey: &Path) {
        self.node.run_by(covey);
        self.node.start(None);
        until("every group to have a leader", || async {
            let status = self.node.status().await?;
            (status.groups_without_leader == 0).then_some(())
        })
        .await;
        world::serves(&self.node).await;
    }

    async fn stop(&mut self) {
        assert!(self.node.stop().await, "{}", self.node.log());
    }
}
