//! Cargo metadata for the workspace: crates, dependencies and licences.

use std::path::Path;
use std::process::Command;

use serde::Deserialize;

/// The parts of `cargo metadata` that the rules need.
#[derive(Debug, Deserialize)]
pub(crate) struct Metadata {
    pub(crate) packages: Vec<Package>,
    pub(crate) workspace_members: Vec<String>,
}

/// A workspace or registry crate.
#[derive(Debug, Deserialize)]
pub(crate) struct Package {
    pub(crate) id: String,
    pub(crate) name: String,
    pub(crate) version: String,
    /// The licence as an SPDX expression.
    pub(crate) license: Option<String>,
    pub(crate) dependencies: Vec<Dependency>,
    /// Relative to the repository root, for a workspace member.
    #[serde(default)]
    pub(crate) manifest_path: String,
}

/// A dependency as declared in a manifest.
#[derive(Debug, Deserialize)]
pub(crate) struct Dependency {
    pub(crate) name: String,
    /// `dev` or `build`; `None` for a normal dependency.
    pub(crate) kind: Option<String>,
}

impl Metadata {
    /// Runs `cargo metadata`, which downloads the crates that the core build does not need.
    pub(crate) fn read(root: &Path) -> Self {
        let cargo = std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into());
        let host = format!("{}-unknown-linux-gnu", std::env::consts::ARCH);
        let output = Command::new(cargo)
            .args([
                "metadata",
                "--format-version",
                "1",
                "--locked",
                "--filter-platform",
                &host,
            ])
            .current_dir(root)
            .output()
            .expect("cargo is available because it started this test");
        assert!(
            output.status.success(),
            "cargo metadata: {}",
            String::from_utf8_lossy(&output.stderr)
        );
        let mut metadata: Self =
            serde_json::from_slice(&output.stdout).expect("cargo metadata prints the JSON it documents");
        for package in &mut metadata.packages {
            if let Ok(relative) = Path::new(&package.manifest_path).strip_prefix(root) {
                package.manifest_path = relative.display().to_string();
            }
        }
        metadata
    }

    /// The crates of the workspace.
    pub(crate) fn members(&self) -> impl Iterator<Item = &Package> {
        self.packages
            .iter()
            .filter(|package| self.workspace_members.contains(&package.id))
    }
}
