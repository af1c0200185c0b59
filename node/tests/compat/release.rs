//! The earlier releases: their stored data, their recorded responses, and their binaries.

use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use covey_testkit::nodes::{Node, until};
use covey_testkit::terminal::Terminal;
use jiff::Timestamp;

use crate::compat::responses::{self, CliResponse};
use crate::compat::{fixture, record};

/// The directory of the releases, relative to the package.
const RELEASES_DIR: &str = "../compat";
/// The script that finds their binaries, relative to the package.
const BINARIES_SCRIPT: &str = "../deploy/releases.sh";
/// The script that queries a cluster.
const SCRIPT: &str = "answers.sh";

pub(crate) struct Release {
    /// The commit from which it was built.
    pub(crate) commit: String,
    directory: PathBuf,
}

/// The source files of a release. All releases and the Python tests use one path, so a lock is held until it is deleted.
#[cfg(feature = "lake")]
pub(crate) struct Lake {
    pub(crate) directory: tempfile::TempDir,
    _lock: File,
}

/// A set of queries in a release's script.
#[derive(Clone, Copy)]
pub(crate) enum QuerySet {
    /// The permanent contents of the data directory and of its backup.
    Data,
    /// The contents of the encrypted directory, as different users see them.
    Encrypted,
    /// The records that are deleted after a retention period.
    Expiring,
    /// The rows of a view after its source has caught up with a Delta table.
    #[cfg(feature = "lake")]
    Resumed,
}

impl QuerySet {
    /// The file with the recorded responses.
    pub(crate) fn file(self) -> &'static str {
        match self {
            Self::Data => "answers.txt",
            Self::Encrypted => "answers-encrypted.txt",
            Self::Expiring => "answers-expiring.txt",
            #[cfg(feature = "lake")]
            Self::Resumed => "answers-resumed.txt",
        }
    }

    fn argument(self) -> &'static str {
        match self {
            Self::Data => "data",
            Self::Encrypted => "encrypted",
            Self::Expiring => "expiring",
            #[cfg(feature = "lake")]
            Self::Resumed => "resumed",
        }
    }
}

/// All releases. Fails the test if one has a recorded interface but no data.
pub(crate) fn all() -> Vec<Release> {
    let directories =
        std::fs::read_dir(RELEASES_DIR).unwrap_or_else(|error| panic!("{RELEASES_DIR}: {error}"));
    let mut releases: Vec<Release> = directories
        .map(|directory| directory.unwrap().path())
        .filter(|directory| directory.is_dir())
        .map(|directory| Release {
            commit: directory.file_name().unwrap().to_str().unwrap().to_owned(),
            directory,
        })
        .collect();
    releases.sort_by(|one, other| one.commit.cmp(&other.commit));
    for (commit, _) in record::all(record::INTERFACE) {
        let is_present = releases.iter().any(|release| release.commit == commit);
        assert!(is_present, "release {commit} is missing from {RELEASES_DIR}");
    }
    releases
}

/// The releases that include this file. Fails the test if there is none.
pub(crate) fn with_file(name: &str) -> Vec<Release> {
    let mut releases = all();
    releases.retain(|release| release.directory.join(name).is_file());
    assert!(!releases.is_empty(), "no release in {RELEASES_DIR} has {name}");
    releases
}

/// Copies a file with these permissions, and returns the path of the copy.
///
/// Another process must write an executable. If this one did, a child process that another test starts at the same time could
/// inherit the open file, and the kernel does not execute a file that is open for writing.
pub(crate) fn install(source: &Path, target: PathBuf, mode: &str) -> PathBuf {
    let mut install = Command::new("install");
    install.args(["--mode", mode]).arg(source).arg(&target);
    assert!(install.status().unwrap().success());
    target
}

impl Release {
    /// Extracts the binary into a directory. A test that calls this needs the `releases` prerequisite.
    pub(crate) fn covey(&self, into: &Path) -> PathBuf {
        let found = Command::new(BINARIES_SCRIPT)
            .arg("path")
            .arg(&self.commit)
            .output()
            .unwrap();
        assert!(
            found.status.success(),
            "{}",
            String::from_utf8_lossy(&found.stderr)
        );
        let path = String::from_utf8(found.stdout).unwrap();
        let archive = File::open(path.trim_end()).unwrap();
        let unpacked = into.join("unpacked");
        zstd::stream::copy_decode(archive, File::create(&unpacked).unwrap()).unwrap();
        install(&unpacked, into.join(format!("covey-{}", self.commit)), "755")
    }

    /// Copies the encryption key into a directory, with the permissions that Covey requires.
    pub(crate) fn key(&self, into: &Path) -> PathBuf {
        install(&self.directory.join("test.key"), into.join("test.key"), "600")
    }

    /// The administrator's token for the encrypted directory.
    pub(crate) fn admin_token(&self) -> String {
        self.word_after("test-tokens.txt", "admin ")
    }

    /// When the data directory was created.
    pub(crate) fn recorded_at(&self) -> Timestamp {
        self.word_after(SCRIPT, " made=").parse().unwrap()
    }

    /// Extracts the data directory to `directory`.
    pub(crate) fn data(&self, directory: &Path) {
        self.extract("data.tar.zst", directory);
    }

    /// Extracts the files of the sources to the absolute path in their stored definitions, which must not exist yet.
    #[cfg(feature = "lake")]
    pub(crate) fn lake(&self) -> Lake {
        let table = PathBuf::from(self.word_after("definitions.yaml", "\nfrom: "));
        let path = table.parent().unwrap();
        let lock = File::create(path.with_extension("lock")).unwrap();
        lock.lock().unwrap();
        let directory = tempfile::Builder::new()
            .prefix(path.file_name().unwrap())
            .rand_bytes(0)
            .tempdir_in(path.parent().unwrap())
            .unwrap_or_else(|error| panic!("{error}; remove the directory if no other test run uses it"));
        self.extract("lake.tar.zst", directory.path());
        Lake {
            directory,
            _lock: lock,
        }
    }

    /// Extracts the top-level directory of an archive to `directory`.
    pub(crate) fn extract(&self, archive: &str, directory: &Path) {
        std::fs::create_dir_all(directory).unwrap();
        let mut tar = Command::new("tar")
            .args(["--extract", "--strip-components=1", "--directory"])
            .arg(directory)
            .stdin(Stdio::piped())
            .spawn()
            .unwrap();
        zstd::stream::copy_decode(self.open(archive), tar.stdin.take().unwrap()).unwrap();
        assert!(tar.wait().unwrap().success());
    }

    /// Waits until a node on the release's data directory leads its groups and serves its models.
    pub(crate) async fn wait_until_serving(&self, node: &Node) {
        until("every group to have a leader", || async {
            let status = node.status().await?;
            (status.groups_without_leader == 0).then_some(())
        })
        .await;
        fixture::wait_until_serving(node).await;
        self.wait_for_projects(&Terminal::new(node), &[]).await;
    }

    /// If the release has projects, waits until every deployment in every project has a ready replica.
    pub(crate) async fn wait_for_projects(&self, terminal: &Terminal, options: &[&str]) {
        if !self.directory.join("projects.yaml").is_file() {
            return;
        }
        until("the deployments of all projects to be ready", || async {
            let output = terminal.run(&[&["deploy", "list", "--project", "*"], options].concat());
            let listed: Vec<serde_json::Value> = serde_json::from_slice(&output.stdout).ok()?;
            listed
                .iter()
                .all(|deployment| deployment["ready"].as_u64() > Some(0))
                .then_some(())
        })
        .await;
    }

    pub(crate) fn recorded_responses(&self, queries: QuerySet) -> Vec<CliResponse> {
        let recorded = responses::read(&self.read(queries.file()));
        assert!(!recorded.is_empty(), "{} has no responses", queries.file());
        recorded
    }

    /// The current responses to the same queries.
    pub(crate) fn query(&self, terminal: &Terminal, queries: QuerySet) -> Vec<CliResponse> {
        let output = Command::new("bash")
            .arg(self.directory.join(SCRIPT))
            .arg(terminal.covey())
            .args([terminal.endpoint(), queries.argument()])
            .output()
            .unwrap();
        let current = responses::read(&String::from_utf8(output.stdout).unwrap());
        assert!(
            !current.is_empty(),
            "{SCRIPT}: {}",
            String::from_utf8_lossy(&output.stderr)
        );
        current
    }

    fn word_after(&self, name: &str, prefix: &str) -> String {
        let text = self.read(name);
        let (_, rest) = text.split_once(prefix).unwrap();
        rest.split_whitespace().next().unwrap().to_owned()
    }

    fn read(&self, name: &str) -> String {
        std::io::read_to_string(self.open(name)).unwrap()
    }

    fn open(&self, name: &str) -> File {
        let path = self.directory.join(name);
        File::open(&path).unwrap_or_else(|error| panic!("{}: {error}", path.display()))
    }
}
