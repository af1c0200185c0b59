//! `covey model import`: registers a model that another library has trained, or an external one.
//!
//! Applying a YAML definition is idempotent: a version with the same file, service and inputs is reused.

use std::collections::BTreeSet;
use std::path::PathBuf;

use covey_cli_core::error::CliError;
use covey_cli_core::output::warn;
use covey_client::Client;
use covey_client::with_long_timeout;
use covey_files::{ColumnSelection, ColumnTypes};
use covey_proto::v1;
use covey_state::Timestamp;
use covey_state::registry::component;

use super::external::{External, ModelFile};
use crate::commands::{artifact, table_upload};

/// Options of `covey model import`.
#[derive(Debug, Clone, PartialEq, clap::Args)]
pub struct Import {
    /// Model to add the new version to
    pub(crate) model: String,
    /// Model file in XGBoost (JSON, UBJSON), LightGBM (text), CatBoost (JSON) or ONNX format, or an external model description
    #[arg(long, required_unless_present_any = ["command", "image"])]
    pub(crate) file: Option<PathBuf>,
    #[command(flatten)]
    pub(crate) external: External,
    /// Feature service that provides the inputs. If omitted, callers supply the inputs with `covey predict --raw`
    #[arg(long)]
    pub(crate) service: Option<String>,
    /// Revision of the service that the model was trained on, as shown by `covey dataset show` [default: the current definitions]
    #[arg(long, value_name = "REVISION", requires = "service")]
    pub(crate) service_revision: Option<u64>,
    /// Comma-separated input names, in model order. With --command or --image, declare a string input as NAME:text
    /// [default: the names in the model file]
    #[arg(long, value_delimiter = ',', value_name = "NAMES")]
    pub(crate) inputs: Vec<String>,
    /// Comma-separated inputs that were masked in the model's training data. The version always receives null for them
    #[arg(long, value_delimiter = ',', value_name = "NAMES")]
    pub(crate) masked_inputs: Vec<String>,
    /// Exclusive end of the model's training data, in event time. Pipeline gates do not score it on earlier rows
    #[arg(long, value_name = "TIME", value_parser = crate::cell::parse_timestamp)]
    pub(crate) trained_until: Option<Timestamp>,
    /// File of model inputs to use as the drift baseline, such as the training set
    #[arg(long, value_name = "FILE")]
    pub(crate) reference: Option<PathBuf>,
    /// Alias to assign to the new model version
    #[arg(long)]
    pub(crate) alias: Option<String>,
}

impl Import {
    /// Uploads the files and registers the version.
    pub(crate) async fn register(&self, client: &Client) -> Result<v1::ModelVersion, CliError> {
        let file = self.model_file()?;
        let reference = self.upload_reference(client).await?;
        let request = v1::ImportModelRequest {
            model: self.model.clone(),
            file: Some(artifact::upload(client, &file.path).await?),
            service: self.service.clone().unwrap_or_default(),
            service_revision: self.service_revision.unwrap_or(0),
            inputs: file.inputs,
            reference,
            alias: self.alias.clone().unwrap_or_default(),
            files: self.external.upload(client).await?,
            expected: None,
            typed_signature: None,
            masked_inputs: self.masked_inputs.clone(),
            trained_until_micros: self.trained_until.map(Timestamp::micros),
        };
        // Importing a large model or starting an external one can be slow.
        let registered = client.registry().import_model(with_long_timeout(request)).await?;
        let mut version = registered.into_inner();
        // No files of an import are withheld for these.
        let hidden = std::mem::take(&mut version.personal);
        if !hidden.is_empty() {
            warn(&format!(
                "the version receives the real values of PII that you may not read; if it was trained on masked values, \
                 import it again with `covey model import --masked-inputs {}`",
                hidden.join(",")
            ));
        }
        version.warnings.iter().for_each(|it| warn(it));
        Ok(version)
    }

    /// Uploads the reference rows, if there are any.
    pub(crate) async fn upload_reference(&self, client: &Client) -> Result<Option<v1::Artifact>, CliError> {
        let Some(path) = &self.reference else {
            return Ok(None);
        };
        let columns = ColumnSelection::with_undeclared(ColumnTypes::new());
        Ok(Some(table_upload::upload(client, path, columns).await?))
    }

    /// Registers the version and sets the alias, unless already done. Returns the version number.
    pub(crate) async fn apply(&self, client: &Client) -> Result<u64, CliError> {
        let registration = self.registration(client).await?;
        let (Some(version), Some(alias)) = (registration.version, &self.alias) else {
            return match registration.version {
                Some(version) => Ok(version),
                None => Ok(self.register(client).await?.number),
            };
        };
        if registration.alias_version != Some(version) {
            let request = v1::SetAliasRequest {
                model: self.model.clone(),
                alias: alias.clone(),
                version,
                expected: Some(registration.alias_version.unwrap_or(0)),
                reason: "applied".to_owned(),
                force: false,
                check_meaning: false,
            };
            let reply = client.registry().set_alias(request).await?;
            reply.get_ref().warnings.iter().for_each(|it| warn(it));
        }
        Ok(version)
    }

    /// Looks up the model in the registry.
    pub(crate) async fn registration(&self, client: &Client) -> Result<ModelRegistration, CliError> {
        let file = self.model_file()?;
        let digest = artifact::digests(&file.path)?.pop().unwrap_or_default();
        let extra_files = self.external.digests()?;
        let request = v1::ListModelsRequest {};
        let reply = client.registry().list_models(request).await?.into_inner();
        let Some(model) = reply.models.into_iter().find(|model| model.name == self.model) else {
            return Ok(ModelRegistration::default());
        };
        let versions = super::all_versions(client, &self.model).await?.into_iter();
        let same = versions.filter(|version| self.is_same(version, &digest, &extra_files, &file.inputs));
        let alias_version = self.alias.as_ref().and_then(|alias| model.aliases.get(alias));
        Ok(ModelRegistration {
            is_registered: true,
            version: same.map(|version| version.number).max(),
            alias_version: alias_version.copied(),
        })
    }

    fn model_file(&self) -> Result<ModelFile, CliError> {
        self.external.model_file(self.file.as_deref(), &self.inputs)
    }

    /// Whether a version has these files, with the same service and inputs. An empty `inputs` matches any.
    fn is_same(
        &self,
        version: &v1::ModelVersion,
        digest: &str,
        extra_files: &BTreeSet<(String, String)>,
        inputs: &[String],
    ) -> bool {
        let Some(spec) = &version.spec else { return false };
        let names = spec.signature.iter().map(|field| &field.name);
        let has_file = spec.artifacts.first().is_some_and(|file| file.sha256 == digest);
        let files = spec.artifacts.iter().skip(1);
        let verified_rows = spec.verification.as_ref().map(|it| &it.rows_sha256);
        let files =
            files.filter(|file| file.sha256 != spec.profile_sha256 && Some(&file.sha256) != verified_rows);
        has_file
            && files
                .map(|file| (file.name.clone(), file.sha256.clone()))
                .collect::<BTreeSet<_>>()
                == *extra_files
            && spec.service == self.service.as_deref().unwrap_or_default()
            && (inputs.is_empty() || names.eq(&component::expand(inputs)))
    }
}

/// A model's current state in the registry.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct ModelRegistration {
    /// Whether there is a model of that name.
    pub(crate) is_registered: bool,
    /// The latest matching version.
    pub(crate) version: Option<u64>,
    /// The version to which the alias points.
    pub(crate) alias_version: Option<u64>,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn version_matches_on_file_service_and_inputs() {
        let import = |service: Option<&str>, inputs: &[&str]| Import {
            service_revision: None,
            model: "delay".to_owned(),
            file: Some("model.ubj".into()),
            external: External::default(),
            service: service.map(str::to_owned),
            inputs: inputs.iter().map(|&name| name.to_owned()).collect(),
            masked_inputs: Vec::new(),
            trained_until: None,
            reference: None,
            alias: None,
        };
        let field = |name: &str| v1::SignatureField {
            name: name.to_owned(),
            ..v1::SignatureField::default()
        };
        let file = |name: &str, digest: &str| v1::Artifact {
            name: name.to_owned(),
            sha256: digest.to_owned(),
            ..v1::Artifact::default()
        };
        let spec = v1::VersionSpec {
            artifacts: vec![file("model.ubj", "abc"), file("profile.json", "123")],
            profile_sha256: "123".to_owned(),
            signature: vec![field("wind"), field("hour")],
            service: "delay".to_owned(),
            ..v1::VersionSpec::default()
        };
        let version = v1::ModelVersion {
            spec: Some(spec),
            ..v1::ModelVersion::default()
        };
        let service = Some("delay");
        let none = BTreeSet::new();
        let is_same = |import: Import, digest| import.is_same(&version, digest, &none, &import.inputs);
        assert!(is_same(import(service, &["wind", "hour"]), "abc"));
        assert!(is_same(import(service, &[]), "abc"));
        assert!(!is_same(import(service, &["hour", "wind"]), "abc"));
        assert!(!is_same(import(None, &[]), "abc"));
        assert!(!is_same(import(service, &[]), "def"));

        // An external model sees exactly these files, so their names matter.
        let server = |name: &str| BTreeSet::from([(name.to_owned(), "def".to_owned())]);
        let mut external = version.clone();
        let spec = external.spec.as_mut().unwrap();
        spec.artifacts.push(file("server.py", "def"));
        for (extra_files, expected) in [
            (server("server.py"), true),
            (server("main.py"), false),
            (none, false),
        ] {
            let is_same = import(service, &[]).is_same(&external, "abc", &extra_files, &[]);
            assert_eq!(is_same, expected, "{extra_files:?}");
        }
    }
}
