//! The files of the source tree: those that git would commit, or, outside a checkout, all files under the root.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

/// Directories with build output, which are skipped outside a checkout; git skips them because of .gitignore.
const OUTPUT_DIRECTORIES: [&str; 4] = [".git", "target", "bench-results", "covey-demo"];

/// A text file, with its path relative to the repository root and `/` as separator.
#[derive(Debug)]
pub(crate) struct SourceFile {
    pub(crate) path: String,
    pub(crate) text: String,
}

impl SourceFile {
    /// True for Rust sources.
    pub(crate) fn is_rust(&self) -> bool {
        self.path.ends_with(".rs")
    }

    /// A file for tests, which does not exist on disk.
    #[cfg(test)]
    pub(crate) fn sample(path: &str, text: &str) -> Self {
        Self {
            path: path.to_owned(),
            text: text.to_owned(),
        }
    }
}

/// All text files of the tree. Files that are not UTF-8 are left out.
pub(crate) struct Tree {
    root: PathBuf,
    files: Vec<SourceFile>,
}

impl Tree {
    /// Reads the tree in which this test runs. It may differ from the one in which the test was built, because several clones can
    /// share a target directory.
    pub(crate) fn read() -> Self {
        let root = Path::new("../..")
            .canonicalize()
            .expect("this package is two levels below the top");
        let paths = tracked_by_git(&root).unwrap_or_else(|| walk(&root));
        let files = paths
            .into_iter()
            .filter_map(|path| {
                Some(SourceFile {
                    text: fs::read_to_string(root.join(&path)).ok()?,
                    path,
                })
            })
            .collect();
        Self { root, files }
    }

    /// The repository root.
    pub(crate) fn root(&self) -> &Path {
        &self.root
    }

    /// Every text file.
    pub(crate) fn files(&self) -> &[SourceFile] {
        &self.files
    }

    /// The file at `path`, if it exists.
    pub(crate) fn file(&self, path: &str) -> Option<&SourceFile> {
        self.files.iter().find(|file| file.path == path)
    }
}

/// The files that are tracked, or new and not ignored. `None` without git or outside a checkout.
fn tracked_by_git(root: &Path) -> Option<Vec<String>> {
    let output = Command::new("git")
        .args(["ls-files", "-z", "--cached", "--others", "--exclude-standard"])
        .current_dir(root)
        .output()
        .ok()
        .filter(|output| output.status.success() && !output.stdout.is_empty())?;
    let listing = String::from_utf8(output.stdout).ok()?;
    Some(listing.split_terminator('\0').map(str::to_owned).collect())
}

fn walk(root: &Path) -> Vec<String> {
    let mut paths = Vec::new();
    let mut directories = vec![root.to_owned()];
    while let Some(directory) = directories.pop() {
        for entry in fs::read_dir(&directory).expect("a directory of the tree can be listed") {
            let entry = entry.expect("an entry of the tree can be read");
            let path = entry.path();
            if !path.is_dir() {
                let relative = path.strip_prefix(root).expect("the walk stays under the root");
                paths.push(relative.to_string_lossy().replace('\\', "/"));
            } else if !OUTPUT_DIRECTORIES.contains(&entry.file_name().to_string_lossy().as_ref()) {
                directories.push(path);
            }
        }
    }
    paths.sort();
    paths
}

#[test]
fn git_and_a_walk_both_find_this_file() {
    let tree = Tree::read();
    let this = "tools/tidy/src/tree.rs";
    assert!(tree.file(this).is_some());
    assert!(walk(tree.root()).iter().any(|path| path == this));
}
