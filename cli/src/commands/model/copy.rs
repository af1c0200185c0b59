//! `covey model copy`: copies a model version and its files to another cluster.
//!
//! Invariants: an existing version is not duplicated, and each cluster receives only its own credentials.

use covey_cli_core::error::CliError;
use covey_cli_core::output::{print_notice, warn};
use covey_client::Client;
use covey_client::with_long_timeout;
use covey_proto::v1;
use covey_proto::v1::get_version_request::Which;
use tonic::Code;

use super::{VersionChoice, all_versions, card, version_of};
use crate::access::Access;
use crate::commands::artifact;

/// Separates a cluster name from a job or training set name, which cannot contain it.
const CLUSTER_SEPARATOR: char = '/';

/// Options of `covey model copy`.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  \
    covey model copy flight_delay@2 --to prod\n  \
    covey model copy flight_delay@champion --context staging --to prod --set-alias candidate\n\n\
    The copy gets the next version number in the destination cluster, unless a version with the same\n\
    artifacts and inputs already exists. Create its feature service in the destination first.")]
pub struct Transfer {
    /// Version to copy: MODEL@VERSION, MODEL@ALIAS, or MODEL for the latest version
    model: String,
    /// Context of the destination cluster, as saved by `covey login`
    #[arg(long, value_name = "CONTEXT")]
    to: String,
    /// Alias to assign to the copied version
    #[arg(long, value_name = "ALIAS")]
    set_alias: Option<String>,
}

impl Transfer {
    pub(super) async fn run(self, from: &Client, access: &Access) -> Result<(), CliError> {
        let original = self.original(from).await?;
        artifact::check_pii_access("the version", &original.personal)?;
        let in_destination = |error: CliError| error.during(&format!("in `{}`", self.to));
        let to = access
            .connect_to_context(&self.to)
            .await
            .map_err(in_destination)?;
        let model = &original.model;
        let cluster = cluster_name(from).await?;
        let mut spec = qualify_lineage(original.spec.unwrap_or_default(), &cluster);
        let is_withheld =
            |it: &mut v1::Verification| spec.artifacts.iter().all(|file| file.sha256 != it.rows_sha256);
        if spec.verification.take_if(is_withheld).is_some() {
            print_notice("the verification rows hold PII that you may not read, so they are not copied");
        }
        let has_profile = spec
            .artifacts
            .iter()
            .any(|file| file.sha256 == spec.profile_sha256);
        if !has_profile && !spec.profile_sha256.is_empty() {
            spec.profile_sha256.clear();
            print_notice("the drift reference holds PII that you may not read, so it is not copied");
        }
        let existing = all_versions(&to, model).await.map_err(in_destination)?;
        let existing = existing.into_iter().find(|version| is_copy(version, &spec));
        let is_new = existing.is_none();
        let copy = match existing {
            Some(existing) => existing,
            None => {
                let spec = copy_files(from, &to, spec).await?;
                register(from, &to, model, spec).await.map_err(in_destination)?
            }
        };
        let origin = format!("{cluster}{CLUSTER_SEPARATOR}{model}@{}", original.number);
        if let Some(alias) = self.set_alias.clone() {
            let request = v1::SetAliasRequest {
                model: model.clone(),
                alias,
                version: copy.number,
                reason: format!("copied from {origin}"),
                ..v1::SetAliasRequest::default()
            };
            let set = to.registry().set_alias(request).await;
            let reply = set.map_err(|status| in_destination(status.into()))?;
            reply.get_ref().warnings.iter().for_each(|it| warn(it));
        }
        card(&copy, access.output)
            .with("new", is_new)
            .print(access.output);
        let done = if is_new { "is now" } else { "was already" };
        print_notice(&format!(
            "{origin} {done} version {} in `{}`",
            copy.number, self.to
        ));
        let alias = self.set_alias.as_deref().unwrap_or_default();
        crate::takeover::confirm(&to, model, alias, copy.number).await;
        Ok(())
    }

    async fn original(&self, from: &Client) -> Result<v1::ModelVersion, CliError> {
        match self.model.split_once('@') {
            Some((model, alias)) if !alias.bytes().all(|digit| digit.is_ascii_digit()) => {
                version_of(from, model, Which::Alias(alias.to_owned())).await
            }
            _ => {
                let model = self.model.parse();
                let model =
                    model.map_err(|reason: String| CliError::usage(reason, "see `covey model list`"))?;
                VersionChoice { model, alias: None }.find(from).await
            }
        }
    }
}

/// The cluster's name, or a placeholder if the caller may not read it.
async fn cluster_name(client: &Client) -> Result<String, CliError> {
    match client.cluster().get_status(v1::GetStatusRequest {}).await {
        Ok(status) => Ok(status.into_inner().name),
        Err(status) if status.code() == Code::PermissionDenied => Ok("elsewhere".to_owned()),
        Err(status) => Err(status.into()),
    }
}

/// Prefixes the version's job and training set with the cluster name. The destination may use the same names, and a pipeline gate
/// must not mistake its own training set for the champion's.
fn qualify_lineage(mut spec: v1::VersionSpec, cluster: &str) -> v1::VersionSpec {
    if let Some(lineage) = &mut spec.lineage {
        for name in [&mut lineage.job, &mut lineage.dataset] {
            if !name.is_empty() && !name.contains(CLUSTER_SEPARATOR) {
                *name = format!("{cluster}{CLUSTER_SEPARATOR}{name}");
            }
        }
    }
    spec
}

/// Whether a version has these files and reads the same inputs. If its files are hidden from the caller, compares lineage instead.
fn is_copy(version: &v1::ModelVersion, expected: &v1::VersionSpec) -> bool {
    version.spec.as_ref().is_some_and(|spec| {
        let is_same = if version.personal.is_empty() {
            spec.artifacts == expected.artifacts
        } else {
            spec.lineage == expected.lineage && spec.metrics == expected.metrics
        };
        let digests = [&spec.inputs_sha256, &expected.inputs_sha256];
        let has_same_inputs = digests[0] == digests[1] || digests.iter().any(|it| it.is_empty());
        is_same && has_same_inputs && spec.service == expected.service && spec.signature == expected.signature
    })
}

/// Copies a version's files one at a time through a private directory. Returns the spec with the destination's manifests.
async fn copy_files(
    from: &Client,
    to: &Client,
    mut spec: v1::VersionSpec,
) -> Result<v1::VersionSpec, CliError> {
    let directory = covey_private::temp_dir();
    let directory = directory.map_err(|error| CliError::file(&std::env::temp_dir(), &error))?;
    let path = directory.path().join("file");
    for file in &mut spec.artifacts {
        artifact::download(from, file, &path).await?;
        let uploaded = artifact::upload(to, &path).await;
        let uploaded = uploaded.map_err(|error| error.during(&format!("uploading `{}`", file.name)))?;
        if uploaded.sha256 != file.sha256 {
            let name = &file.name;
            let found = &uploaded.sha256;
            let message = format!("`{name}` arrived with SHA-256 {found} instead of {}", file.sha256);
            return Err(CliError::unavailable(
                message,
                "retry the command; no version was created",
            ));
        }
        file.chunks = uploaded.chunks;
    }
    Ok(spec)
}

/// Registers the version. Creates the model only if nothing else is missing, so that a rejection leaves no empty model.
async fn register(
    from: &Client,
    to: &Client,
    model: &str,
    spec: v1::VersionSpec,
) -> Result<v1::ModelVersion, CliError> {
    let request = v1::CreateVersionRequest {
        model: model.to_owned(),
        spec: Some(spec),
    };
    match to
        .registry()
        .create_version(with_long_timeout(request.clone()))
        .await
    {
        Ok(version) => return Ok(version.into_inner()),
        Err(status) if status.code() != Code::NotFound => return Err(status.into()),
        Err(status) if !status.message().starts_with("model ") => {
            let hint = "declare it there with `covey apply --context`, then retry";
            return Err(CliError::from(status).with_hint(hint));
        }
        Err(_) => {}
    }
    let create = v1::CreateModelRequest {
        name: model.to_owned(),
        description: description(from, model).await,
    };
    to.registry().create_model(create).await?;
    Ok(to
        .registry()
        .create_version(with_long_timeout(request))
        .await?
        .into_inner())
}

/// The model's description, or an empty string if the caller may not list models.
async fn description(client: &Client, model: &str) -> String {
    let response = client.registry().list_models(v1::ListModelsRequest {}).await;
    let mut models = response.into_iter().flat_map(|reply| reply.into_inner().models);
    let found = models.find(|existing| existing.name == model);
    found.map(|found| found.description).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn trained(sha256: &str) -> v1::VersionSpec {
        v1::VersionSpec {
            artifacts: vec![v1::Artifact {
                sha256: sha256.to_owned(),
                ..v1::Artifact::default()
            }],
            lineage: Some(v1::Lineage {
                job: format!("job-{sha256}"),
                dataset: "june".to_owned(),
                ..v1::Lineage::default()
            }),
            ..v1::VersionSpec::default()
        }
    }

    #[test]
    fn copy_of_a_copy_keeps_the_original_cluster() {
        let twice = qualify_lineage(qualify_lineage(trained("a"), "test"), "staging");
        let lineage = twice.lineage.unwrap();
        assert_eq!((&*lineage.job, &*lineage.dataset), ("test/job-a", "test/june"));
    }

    #[test]
    fn copy_is_recognized_even_if_its_files_are_hidden() {
        let expected = |sha256| qualify_lineage(trained(sha256), "test");
        let mut existing = v1::ModelVersion {
            spec: Some(expected("a")),
            ..v1::ModelVersion::default()
        };
        assert!(is_copy(&existing, &expected("a")) && !is_copy(&existing, &expected("b")));
        existing.personal.push("age".to_owned());
        existing.spec.as_mut().unwrap().artifacts.clear();
        assert!(is_copy(&existing, &expected("a")) && !is_copy(&existing, &expected("b")));
    }
}
