//! Creates the client of a bucket in S3, Google Cloud Storage or Azure. Everything else is the same for the three.
//!
//! Invariant: the environment is read only without a connection entry, or for one with `identity: node`.

mod aws_process;
mod aws_profile;
mod settings;
mod transcoding;

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use covey_files::FileReadError;
use covey_files::bucket::{BucketEntry, BucketName};
use object_store::aws::AmazonS3Builder;
use object_store::azure::MicrosoftAzureBuilder;
use object_store::gcp::GoogleCloudStorageBuilder;
use object_store::list::PaginatedListStore;
use object_store::{Certificate, ClientOptions, ObjectStore, RetryConfig};

use self::settings::Settings;
pub(crate) use self::transcoding::Transcoded;
use self::transcoding::TranscodingConnector;

/// How long an object store request is retried.
const RETRY_TIMEOUT: Duration = Duration::from_secs(20);

/// The client of one bucket.
pub(crate) struct Client {
    pub(crate) bucket: BucketName,
    pub(crate) objects: Arc<dyn ObjectStore>,
    pub(crate) pages: Arc<dyn PaginatedListStore>,
    /// What to check if a request fails.
    pub(crate) hint: String,
}

/// The two interfaces of a store.
type Interfaces = (Arc<dyn ObjectStore>, Arc<dyn PaginatedListStore>);

impl Client {
    /// Sends no request.
    pub(crate) fn new(bucket: &BucketName, entry: Option<&BucketEntry>) -> Result<Self, FileReadError> {
        covey_tls::external::install_crypto_provider();
        let variables = std::env::vars_os();
        let variables =
            variables.filter_map(|(name, value)| name.into_string().ok().zip(value.into_string().ok()));
        let settings = Settings::resolve(bucket, entry, &variables.collect())?;
        let mut hint = hint(bucket, entry);
        if settings.ignores_profile() {
            hint.insert_str(
                0,
                "AWS_PROFILE is ignored, so set COVEY_AWS_PROFILE to use that profile; ",
            );
        }
        let failed = |reason: String| FileReadError::new(format!("`{bucket}`: {reason}"), hint.as_str());
        let mut options = ClientOptions::new();
        if let Some(path) = entry.and_then(|entry| entry.ca.as_ref()) {
            let pem = std::fs::read(path).map_err(|error| FileReadError::unreadable(path, &error))?;
            let roots = Certificate::from_pem_bundle(&pem).map_err(|error| failed(error.to_string()))?;
            options = roots
                .into_iter()
                .fold(options, ClientOptions::with_root_certificate);
        }
        let (objects, pages) = build(bucket, settings, options).map_err(|error| failed(error.to_string()))?;
        Ok(Self {
            bucket: bucket.clone(),
            objects,
            pages,
            hint,
        })
    }
}

impl fmt::Debug for Client {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Client({})", self.bucket)
    }
}

fn build(
    bucket: &BucketName,
    settings: Settings,
    options: ClientOptions,
) -> object_store::Result<Interfaces> {
    let retry = RetryConfig {
        retry_timeout: RETRY_TIMEOUT,
        ..RetryConfig::default()
    };
    match bucket {
        BucketName::S3(name) => {
            // The endpoint may be Google's, which also accepts S3 requests.
            let builder = AmazonS3Builder::new()
                .with_http_connector(TranscodingConnector)
                .with_client_options(options)
                .with_retry(retry);
            let mut builder = settings.apply(builder, AmazonS3Builder::with_config);
            if let Some(process) = settings.process {
                builder = builder.with_credentials(Arc::new(process));
            }
            builder.with_bucket_name(name).build().map(interfaces)
        }
        BucketName::Gcs(name) => {
            let builder = GoogleCloudStorageBuilder::new()
                .with_http_connector(TranscodingConnector)
                .with_client_options(options)
                .with_retry(retry);
            let builder = settings.apply(builder, GoogleCloudStorageBuilder::with_config);
            builder.with_bucket_name(name).build().map(interfaces)
        }
        BucketName::Azure {
            container,
            account,
            domain,
        } => {
            let builder = MicrosoftAzureBuilder::new()
                .with_client_options(options)
                .with_retry(retry);
            let builder = builder.with_endpoint(format!("https://{account}.blob.{domain}"));
            let builder = settings.apply(builder, MicrosoftAzureBuilder::with_config);
            builder
                .with_account(account)
                .with_container_name(container)
                .build()
                .map(interfaces)
        }
    }
}

fn interfaces<T: ObjectStore + PaginatedListStore>(store: T) -> Interfaces {
    let store = Arc::new(store);
    (Arc::<T>::clone(&store), store)
}

fn hint(bucket: &BucketName, entry: Option<&BucketEntry>) -> String {
    if let Some(entry) = entry {
        return format!(
            "check the address, and connection `{}` in the --connections file",
            entry.connection
        );
    }
    let variables = match bucket {
        BucketName::S3(_) => "AWS_ENDPOINT_URL, AWS_REGION and the keys or COVEY_AWS_PROFILE",
        BucketName::Gcs(_) => "GOOGLE_APPLICATION_CREDENTIALS",
        BucketName::Azure { .. } => "AZURE_STORAGE_ACCOUNT_KEY or the other Azure credentials",
    };
    format!("check the address, and {variables} in the environment; a private CA needs SSL_CERT_FILE")
}
