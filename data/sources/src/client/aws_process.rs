//! Gets AWS credentials from a command that follows the `credential_process` protocol, and renews them before they expire.

use std::process::Stdio;
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use async_trait::async_trait;
use covey_files::parse_timestamp;
use object_store::CredentialProvider;
use object_store::aws::AwsCredential;
use serde::Deserialize;
use tokio::process::Command;
use tokio::sync::Mutex;

/// How long the command may take, which includes a prompt for a second factor.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(120);
/// How long before their expiry credentials are renewed.
const RENEWAL_MARGIN: Duration = Duration::from_secs(60);

/// The command of a profile.
#[derive(Debug)]
pub(super) struct CredentialProcess {
    profile: String,
    executable: &'static str,
    arguments: Vec<String>,
    cached: Mutex<Option<Issued>>,
}

#[derive(Debug)]
struct Issued {
    credential: Arc<AwsCredential>,
    expires_at: Option<SystemTime>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Printed {
    access_key_id: String,
    secret_access_key: String,
    session_token: Option<String>,
    expiration: Option<String>,
}

impl CredentialProcess {
    pub(super) fn new(profile: &str, executable: &'static str, arguments: &[&str]) -> Self {
        Self {
            profile: profile.to_owned(),
            executable,
            arguments: arguments.iter().copied().map(str::to_owned).collect(),
            cached: Mutex::default(),
        }
    }

    /// The command's messages go to standard error. Its output appears in no error.
    async fn run(&self) -> Result<Issued, String> {
        let not_run = |error: std::io::Error| format!("`{}` cannot be run: {error}", self.executable);
        let mut command = Command::new(self.executable);
        command
            .args(&self.arguments)
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .kill_on_drop(true);
        let child = command.spawn().map_err(not_run)?;
        let output = tokio::time::timeout(COMMAND_TIMEOUT, child.wait_with_output()).await;
        let output = output.map_err(|_| "its command timed out")?.map_err(not_run)?;
        if !output.status.success() {
            return Err(format!("its command failed with {}", output.status));
        }
        let printed: Printed = serde_json::from_slice(&output.stdout)
            .map_err(|_| "its command did not print JSON with `AccessKeyId` and `SecretAccessKey`")?;
        let expiration = printed.expiration.as_deref().map(parse_timestamp).transpose();
        let expiration = expiration.map_err(|_| "its command printed an invalid `Expiration`")?;
        Ok(Issued {
            credential: Arc::new(AwsCredential {
                key_id: printed.access_key_id,
                secret_key: printed.secret_access_key,
                token: printed.session_token.filter(|token| !token.is_empty()),
            }),
            expires_at: expiration
                .map(|time| UNIX_EPOCH + Duration::from_micros(time.micros().max(0).unsigned_abs())),
        })
    }
}

#[async_trait]
impl CredentialProvider for CredentialProcess {
    type Credential = AwsCredential;

    async fn get_credential(&self) -> object_store::Result<Arc<AwsCredential>> {
        let mut cached = self.cached.lock().await;
        if let Some(issued) = &*cached
            && issued
                .expires_at
                .is_none_or(|time| SystemTime::now() + RENEWAL_MARGIN < time)
        {
            return Ok(Arc::clone(&issued.credential));
        }
        let issued = self.run().await.map_err(|reason| object_store::Error::Generic {
            store: "S3",
            source: format!("the AWS profile `{}` has no credentials: {reason}", self.profile).into(),
        })?;
        Ok(Arc::clone(&cached.insert(issued).credential))
    }
}
