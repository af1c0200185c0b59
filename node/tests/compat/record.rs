//! The recorded lists of each release: in the directory `released/<commit>/`, one name with its words on each line.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use crate::compat::{command_line, interface, release};

/// The directory of the lists, relative to the package.
const FOLDER: &str = "tests/compat/released";
/// The environment variable with the commit of a release that should be recorded.
const RECORD: &str = "COVEY_RECORD_RELEASE";
/// The file names of the interface and of the command line.
pub(crate) const INTERFACE: &str = "interface.txt";
pub(crate) const COMMAND_LINE: &str = "command-line.txt";

/// For each name, such as that of a message or a command, the words that belong to it.
pub(crate) type Record = BTreeMap<String, BTreeSet<String>>;

/// All recorded releases: the commit, and the list from the file with this name.
pub(crate) fn all(list: &str) -> Vec<(String, Record)> {
    let folders = std::fs::read_dir(FOLDER).unwrap();
    let read = |folder: PathBuf| {
        let commit = folder.file_name().unwrap().to_str().unwrap().to_owned();
        (commit, read(&folder.join(list)))
    };
    let all: Vec<_> = folders.map(|folder| read(folder.unwrap().path())).collect();
    assert!(!all.is_empty(), "no release is recorded in {FOLDER}");
    all
}

fn read(path: &Path) -> Record {
    let text = std::fs::read_to_string(path);
    let text = text.unwrap_or_else(|error| panic!("{}: {error}; {}", path.display(), advice("<commit>")));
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

fn advice(commit: &str) -> String {
    format!(
        "on that commit, run `{RECORD}={commit} cargo test -p covey --test integration release_is_recorded -- --include-ignored`"
    )
}

#[test]
#[ignore = "needs releases"]
fn each_release_is_recorded_as_its_binary_says() {
    let built = Path::new(env!("CARGO_BIN_EXE_covey"));
    if let Ok(commit) = std::env::var(RECORD) {
        let folder = Path::new(FOLDER).join(commit);
        std::fs::create_dir_all(&folder).unwrap();
        write(&folder.join(INTERFACE), &interface::built());
        write(&folder.join(COMMAND_LINE), &command_line::of(built));
    }
    for release in release::all() {
        let recorded = read(&Path::new(FOLDER).join(&release.commit).join(COMMAND_LINE));
        let folder = tempfile::tempdir().unwrap();
        let said = command_line::of(&release.covey(folder.path()));
        assert!(recorded == said, "{}", advice(&release.commit));
    }
}
