//! Parses `mlflow-artifacts:/` paths and model version sources.
//!
//! Invariant: a path names a run, a model or a version of this cluster, and a file in it; never a node's local file.

use super::error::MlflowError;
use super::query::url_decode;

/// The URI scheme of artifacts that this server serves.
pub(super) const SCHEME: &str = "mlflow-artifacts:";
/// The HTTP route for the same artifacts.
const ROUTE: &str = "/api/2.0/mlflow-artifacts/artifacts/";

/// A path to an artifact file or directory.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum ArtifactPath {
    /// In a run or logged model.
    Run {
        id: String,
        /// The path; empty for the root.
        path: String,
    },
    /// In a registered version, by Covey's name for the model.
    Version {
        model: String,
        /// The version.
        number: u64,
        /// The path; empty for the root.
        path: String,
    },
}

impl ArtifactPath {
    /// Parses a path in this server's layout.
    pub(super) fn parse(path: &str) -> Result<Self, MlflowError> {
        let path = normalize_path(path)?;
        let parts: Vec<&str> = path.split('/').collect();
        let (owner, inner) = match parts.as_slice() {
            ["registry", model, number, inner @ ..] => {
                let number = number.parse().map_err(|_| unknown(&path))?;
                let model = (*model).to_owned();
                let path = inner.join("/");
                return Ok(Self::Version { model, number, path });
            }
            [_, "models", id, "artifacts", inner @ ..] | [_, id, "artifacts", inner @ ..] => (id, inner),
            _ => return Err(unknown(&path)),
        };
        Ok(Self::Run {
            id: (*owner).to_owned(),
            path: inner.join("/"),
        })
    }
}

/// Removes empty and `.` segments. Rejects path traversal.
pub(super) fn normalize_path(path: &str) -> Result<String, MlflowError> {
    let parts = path.split('/').filter(|part| !matches!(*part, "" | "."));
    let parts: Vec<&str> = parts.collect();
    if parts.contains(&"..") || path.contains('\0') {
        Err(MlflowError::invalid("Invalid path"))
    } else {
        Ok(parts.join("/"))
    }
}

fn unknown(path: &str) -> MlflowError {
    MlflowError::not_found(format!(
        "There are no files at '{path}'. Run artifacts are at EXPERIMENT/RUN/artifacts, registered versions at registry/MODEL/VERSION"
    ))
}

/// The artifact URI of a registered version.
pub(super) fn version_uri(model: &str, number: u64) -> String {
    format!("{SCHEME}/registry/{model}/{number}")
}

/// The source of a model version.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Source {
    /// Files in this cluster.
    Cluster(ArtifactPath),
    /// Another version, by MLflow model name and number or alias.
    Version(String, Result<u64, String>),
    /// External files, which Covey does not read.
    External,
}

impl Source {
    /// Parses a source URI. Rejects local files and path traversal.
    pub(super) fn parse(source: &str) -> Result<Self, MlflowError> {
        // A source with invalid escapes is taken literally.
        let unescaped = url_decode(&source.replace('+', "%2B")).unwrap_or_else(|_| source.to_owned());
        if normalize_path(&unescaped).is_err() {
            return Err(MlflowError::invalid(format!(
                "Invalid model version source: '{source}'. If supplying a source as an http, https, local file path, ftp, objectstore, or \
                 mlflow-artifacts uri, an absolute path must be provided without relative path references present."
            )));
        }
        if let Some(model) = source.strip_prefix("models:/") {
            return Ok(Self::from_model_uri(model.trim_matches('/')));
        }
        if let Some(run) = source.strip_prefix("runs:/") {
            let run = run.trim_matches('/');
            let (id, path) = run.split_once('/').unwrap_or((run, ""));
            let id = id.to_owned();
            let path = path.to_owned();
            return Ok(Self::Cluster(ArtifactPath::Run { id, path }));
        }
        let path = match unescaped.strip_prefix(SCHEME) {
            // With two slashes there is a host before the path.
            Some(path) => match path.strip_prefix("//") {
                Some(rest) => rest.split_once('/').map_or("", |(_, path)| path),
                None => path,
            },
            None => match unescaped.split_once(ROUTE) {
                Some((server, path)) if server.starts_with("http") => path,
                _ => return Self::parse_external(source),
            },
        };
        Ok(ArtifactPath::parse(path).map_or(Self::External, Self::Cluster))
    }

    fn parse_external(source: &str) -> Result<Self, MlflowError> {
        match source.split_once(":/") {
            Some((scheme, _)) if !scheme.is_empty() && scheme != "file" => Ok(Self::External),
            _ => Err(MlflowError::invalid(format!(
                "Invalid model version source: '{source}'. To use a local path as a model version source, log its files to a run of this \
                 cluster first."
            ))),
        }
    }

    fn from_model_uri(text: &str) -> Self {
        let named = |name: &str, selector| Self::Version(name.to_owned(), selector);
        if let Some((name, alias)) = text.split_once('@') {
            return named(name, Err(alias.to_owned()));
        }
        match text.rsplit_once('/') {
            Some((name, number)) => match number.parse() {
                Ok(number) => named(name, Ok(number)),
                Err(_) => Self::External,
            },
            None => Self::Cluster(ArtifactPath::Run {
                id: text.to_owned(),
                path: String::new(),
            }),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn run(id: &str, path: &str) -> ArtifactPath {
        let id = id.to_owned();
        let path = path.to_owned();
        ArtifactPath::Run { id, path }
    }

    #[test]
    fn a_path_names_a_run_a_model_or_a_version() {
        assert_eq!(ArtifactPath::parse("0/r1/artifacts").unwrap(), run("r1", ""));
        assert_eq!(
            ArtifactPath::parse("/3/r1/artifacts/a/b.txt").unwrap(),
            run("r1", "a/b.txt")
        );
        assert_eq!(
            ArtifactPath::parse("3/models/m-1/artifacts/MLmodel").unwrap(),
            run("m-1", "MLmodel")
        );
        let version = ArtifactPath::Version {
            model: "fraud".to_owned(),
            number: 2,
            path: "MLmodel".to_owned(),
        };
        assert_eq!(ArtifactPath::parse("registry/fraud/2/MLmodel").unwrap(), version);
        for path in [
            "",
            "0",
            "0/r1",
            "registry/fraud/x",
            "0/r1/artifacts/../../x",
            "etc/passwd",
        ] {
            assert!(ArtifactPath::parse(path).is_err(), "{path}");
        }
    }

    #[test]
    fn sources_parse_as_cluster_files_versions_or_external() {
        let read = |source| Source::parse(source).unwrap();
        for source in [
            "mlflow-artifacts:/1/r1/artifacts/model",
            "mlflow-artifacts://node:7400/1/r1/artifacts/model",
            "http://node:7400/api/2.0/mlflow-artifacts/artifacts/1/r1/artifacts/model",
            "runs:/r1/model",
        ] {
            assert_eq!(read(source), Source::Cluster(run("r1", "model")), "{source}");
        }
        assert_eq!(read("models:/m-17"), Source::Cluster(run("m-17", "")));
        assert_eq!(read("models:/a/3"), Source::Version("a".to_owned(), Ok(3)));
        assert_eq!(
            read("models:/a@b"),
            Source::Version("a".to_owned(), Err("b".to_owned()))
        );
        assert_eq!(read("s3://bucket/model"), Source::External);
        assert_eq!(read("mlflow-artifacts:/models"), Source::External);
        for source in [
            "/etc/passwd",
            "etc/passwd",
            "file:///etc/passwd",
            "s3://bucket/../x",
            "mlflow-artifacts:/1/r1/artifacts/%2e%2e/x",
            "mlflow-artifacts:/1/r1/artifacts/x%00",
        ] {
            assert!(Source::parse(source).is_err(), "{source}");
        }
    }
}
