//! Registers the models of a restored project again, with their versions and aliases.

use std::collections::BTreeMap;

use anyhow::Context as _;
use covey_backup::FileChunks;
use covey_client::with_long_timeout;
use covey_proto::v1;
use covey_state::registry::{AliasMove, Model, ModelVersion};
use covey_state::{Key, Record};
use covey_storage::GroupState;
use covey_storage::artifacts::CHUNK_BYTES;
use futures::SinkExt as _;
use futures::channel::mpsc;

use super::target::{Created, Target, rejection};
use super::{Origin, Report};
use crate::run::scratch::scan_kind;

/// Copies the project's models in a group.
pub(super) async fn copy(
    origin: &Origin<'_>,
    target: &mut Target<'_>,
    state: &GroupState,
    report: &mut Report,
) -> anyhow::Result<()> {
    let list = |from: Key| {
        let mut records: Vec<(Key, Record)> = Vec::new();
        scan_kind(&state.read(), &from, &mut |key, record| {
            if key.name().is_some_and(|it| origin.owns(it)) {
                records.push((key, record));
            }
        })?;
        anyhow::Ok(records)
    };
    let versions = list(Key::ModelVersion(String::new(), 0))?;
    let aliases = list(Key::Alias(String::new(), String::new()))?;
    for (_, record) in list(Key::Model(String::new()))? {
        let model = Model::try_from(record)?;
        let name = origin.local(&model.name);
        let mut registry = target.client.registry();
        let request = v1::CreateModelRequest {
            name: name.clone(),
            description: model.description,
        };
        registry
            .create_model(request)
            .await
            .with_context(|| format!("creating model `{name}`"))?;
        target.created.push(Created::Model(name.clone()));
        let mut numbers = BTreeMap::new();
        for (_, record) in versions.iter().filter(|(key, _)| key.name() == Some(&model.name)) {
            target.interrupt.check()?;
            let version = ModelVersion::try_from(record.clone())?;
            let old = version.number;
            match copy_version(origin, target, &name, version).await? {
                Ok(new) => {
                    if new != old {
                        report
                            .notices
                            .push(format!("`{name}@{old}` is now version {new}"));
                    }
                    numbers.insert(old, new);
                }
                Err(reason) => report
                    .left_out
                    .push(format!("model version `{name}@{old}`: {reason}")),
            }
        }
        let own = aliases.iter().filter(|(key, _)| key.name() == Some(&model.name));
        copy_aliases(origin, target, &name, &numbers, own, report).await?;
        report.left_out.extend(
            model
                .protected
                .keys()
                .map(|alias| format!("the protection of alias `{name}@{alias}`")),
        );
        report.add("model", name, Some(numbers.len() as u64));
    }
    Ok(())
}

/// Points the aliases at the new numbers of their versions.
async fn copy_aliases(
    origin: &Origin<'_>,
    target: &Target<'_>,
    model: &str,
    numbers: &BTreeMap<u64, u64>,
    aliases: impl Iterator<Item = &(Key, Record)>,
    report: &mut Report,
) -> anyhow::Result<()> {
    for (key, record) in aliases {
        let (Key::Alias(_, alias), Some(old)) = (key, AliasMove::try_from(record.clone())?.version) else {
            continue;
        };
        let Some(version) = numbers.get(&old).copied() else {
            report.left_out.push(format!("alias `{model}@{alias}`"));
            continue;
        };
        let request = v1::SetAliasRequest {
            model: model.to_owned(),
            alias: alias.clone(),
            version,
            reason: format!("restored from backup {}", origin.point.base.name),
            ..Default::default()
        };
        let set = target.client.registry().set_alias(request).await;
        set.with_context(|| format!("setting alias `{model}@{alias}`"))?;
    }
    Ok(())
}

/// Registers a version, and returns its new number or why the cluster rejects it.
async fn copy_version(
    origin: &Origin<'_>,
    target: &Target<'_>,
    model: &str,
    version: ModelVersion,
) -> anyhow::Result<Result<u64, String>> {
    let mut spec = v1::VersionSpec::from(version.spec);
    spec.service = origin.local(&spec.service);
    spec.service_revision = 0;
    if let Some(lineage) = &mut spec.lineage {
        // As for a copy from another cluster, a slash keeps these apart from the new project's own jobs and training sets.
        for name in [&mut lineage.job, &mut lineage.dataset]
            .into_iter()
            .filter(|it| !it.is_empty() && !it.contains('/'))
        {
            *name = format!(
                "{}/{}",
                origin.scope.project(),
                origin.scope.display_label(&*name)
            );
        }
        let versions = std::mem::take(&mut lineage.view_versions).into_iter();
        lineage.view_versions = versions
            .map(|(view, number)| (origin.local(&view), number))
            .collect();
    }
    for file in &mut spec.artifacts {
        let Some(backup) = origin
            .point
            .backups()
            .find(|it| it.manifest.files.contains_key(&file.sha256))
        else {
            return Ok(Err(format!("the backup lacks its file `{}`", file.name)));
        };
        let (mut sender, parts) = mpsc::channel(1);
        let mut registry = target.client.registry();
        let chunks = FileChunks::open(backup, &file.sha256, CHUNK_BYTES)?;
        let name = file.name.clone();
        let send = async move {
            sender
                .send(v1::UploadArtifactRequest {
                    name,
                    ..Default::default()
                })
                .await?;
            for chunk in chunks {
                sender
                    .send(v1::UploadArtifactRequest {
                        data: chunk?.into(),
                        ..Default::default()
                    })
                    .await?;
            }
            anyhow::Ok(())
        };
        let (sent, uploaded) = tokio::join!(send, registry.upload_artifact(with_long_timeout(parts)));
        file.chunks = uploaded
            .with_context(|| format!("uploading `{}`", file.name))?
            .into_inner()
            .chunks;
        sent?;
    }
    let request = with_long_timeout(v1::CreateVersionRequest {
        model: model.to_owned(),
        spec: Some(spec),
    });
    let created = rejection(target.client.registry().create_version(request).await)?;
    Ok(created.map(|version| version.into_inner().number))
}
