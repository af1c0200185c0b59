//! The recorded lists of each release: in the directory `released/<commit>/`, one name with its words on each line.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use crate::compat::{command_line, interface, release};

/// The directory of the lists, relative to the package.
const RECORDS_DIR: &str = "tests/compat/released";
/// The environment variable with the commit of a release that should be recorded.
const RECORD_ENV: &str = "COVEY_RECORD_RELEASE";
/// The file names of the interface and of the command line.
pub(crate) const INTERFACE: &str = "interface.txt";
pub(crate) const COMMAND_LINE: &str = "command-line.txt";

/// For each name, such as that of a message or a command, the words that belong to it.
pub(crate) type Record = BTreeMap<String, BTreeSet<String>>;

/// All recorded releases: the commit, and the list from the file with this name.
pub(crate) fn all(list: &str) -> Vec<(String, Record)> {
    let directories = std::fs::read_dir(RECORDS_DIR).unwrap();
    let read = |directory: PathBuf| {
        let commit = directory.file_name().unwrap().to_str().unwrap().to_owned();
        (commit, read(&directory.join(list)))
    };
    let all: Vec<_> = directories
        .map(|directory| read(directory.unwrap().path()))
        .collect();
    assert!(!all.is_empty(), "no release is recorded in {RECORDS_DIR}");
    all
}

fn read(path: &Path) -> Record {
    let text = std::fs::read_to_string(path);
    let text =
        text.unwrap_or_else(|error| panic!("{}: {error}; {}", path.display(), record_hint("<commit>")));
    let line = |line: &str| {
        let (name, words) = line.split_once(':').unwrap();
        let words = words.trim().split(", ").filter(|word| !word.is_empty());
        (name.to_owned(), words.map(str::to_owned).collect())
    };
    text.lines().map(line).collect()
}

fn write(path: &Path, record: &Record) {
    let line = |(name, words): (&String, &BTreeSet<String>)| {
        let words: Vec<&str> = words.iter().map(String::as_str).collect();
        format!("{name}: {}", words.join(", ")).trim_end().to_owned() + "\n"
    };
    std::fs::write(path, record.iter().map(line).collect::<String>()).unwrap();
}

fn record_hint(commit: &str) -> String {
    format!(
        "on that commit, run `{RECORD_ENV}={commit} cargo test -p covey --test integration release_is_recorded -- --include-ignored`"
    )
}

#[test]
#[ignore = "needs releases"]
fn each_release_is_recorded_and_matches_its_binary() {
    let built = Path::new(env!("CARGO_BIN_EXE_covey"));
    if let Ok(commit) = std::env::var(RECORD_ENV) {
        let directory = Path::new(RECORDS_DIR).join(commit);
        std::fs::create_dir_all(&directory).unwrap();
        write(&directory.join(INTERFACE), &interface::built());
        write(&directory.join(COMMAND_LINE), &command_line::describe(built));
    }
    for release in release::all() {
        let recorded = read(&Path::new(RECORDS_DIR).join(&release.commit).join(COMMAND_LINE));
        let directory = tempfile::tempdir().unwrap();
        let actual = command_line::describe(&release.covey(directory.path()));
        assert!(recorded == actual, "{}", record_hint(&release.commit));
    }
}
