//! The folder or bucket of an archive. Only this module uses `object_store`.

use std::{path::PathBuf, time::Duration};

use exequatur_archive::FILE_BYTES_MAX;
use exequatur_platform::{
    error_chain::with_causes,
    private_file::{self, PrivateFileError},
};
use exequatur_policy::{
    config::{ArchiveTarget, Bucket},
    url::sanitise,
};
use exequatur_providers::{Egress, EgressError, FetchLimits, TrustRoots};
use object_store::{
    ClientOptions, Error, ObjectStore, ObjectStoreExt as _, PutMode, RetryConfig,
    aws::{AmazonS3Builder, Checksum},
    client::{HttpClient, HttpConnector},
    local::LocalFileSystem,
    prefix::PrefixStore,
};

/// The time limit for one file.
const DEADLINE: Duration = Duration::from_secs(60);

pub(crate) struct Destination(Box<dyn ObjectStore>);

/// The reason why an archive cannot be read or written.
#[derive(Debug, thiserror::Error)]
pub(crate) enum DestinationError {
    #[error("cannot read `credentials_file`")]
    Credentials(#[from] PrivateFileError),
    #[error(
        "`credentials_file` does not contain one line of the form `ACCESS_KEY_ID:SECRET_ACCESS_KEY`"
    )]
    NoCredentials,
    #[error(transparent)]
    Egress(#[from] EgressError),
    #[error("`{}` is no folder: create it, or mount it", .0.display())]
    NoFolder(PathBuf),
    #[error(
        "the server refuses access to `{0}`: check the bucket, `credentials_file`, `s3.region` and the clock, and \
         grant `s3:GetObject`, `s3:PutObject` and `s3:ListBucket`"
    )]
    Denied(String),
    #[error("cannot use `{path}`: {reason}")]
    Failed { path: String, reason: String },
}

/// Gives the library the node's HTTP client, with its proxy and authorities.
#[derive(Debug)]
struct Connector(reqwest::Client);

impl HttpConnector for Connector {
    fn connect(&self, _: &ClientOptions) -> object_store::Result<HttpClient> {
        Ok(HttpClient::new(self.0.clone()))
    }
}

impl Destination {
    /// Reads the files that the settings name. It does not connect.
    pub(crate) fn open(to: &ArchiveTarget, egress: Egress<'_>) -> Result<Self, DestinationError> {
        match to {
            ArchiveTarget::Bucket(bucket) => Self::open_bucket(bucket, egress),
            // A missing folder may be a missing mount, so it is not created.
            ArchiveTarget::Folder(path) => {
                let path = egress.directory.join(path);
                let folder = LocalFileSystem::new_with_prefix(&path).ok().filter(|_| path.is_dir());
                Ok(Self(Box::new(folder.ok_or(DestinationError::NoFolder(path))?.with_fsync(true))))
            }
        }
    }

    fn open_bucket(bucket: &Bucket, egress: Egress<'_>) -> Result<Self, DestinationError> {
        let file = private_file::read(&egress.directory.join(&bucket.credentials_file), 1, 4_096)?;
        let line = Some(file.trim_ascii()).filter(|line| line.iter().all(u8::is_ascii_graphic));
        let credentials = line.and_then(|line| str::from_utf8(line).ok()?.split_once(':'));
        let (id, secret) = credentials.ok_or(DestinationError::NoCredentials)?;
        let egress = Egress { ca_file: bucket.ca_file.as_ref().map(AsRef::as_ref), ..egress };
        let limits = FetchLimits { deadline: DEADLINE, ..FetchLimits::STANDARD };
        let client = egress.client(&TrustRoots::system(), limits)?;
        let built = AmazonS3Builder::new()
            .with_endpoint(bucket.endpoint.trim_end_matches('/'))
            .with_region(&bucket.region)
            .with_bucket_name(&bucket.name)
            .with_access_key_id(id)
            .with_secret_access_key(secret)
            // A bucket with object lock refuses objects without a checksum.
            .with_checksum_algorithm(Checksum::SHA256)
            .with_retry(RetryConfig { max_retries: 2, ..RetryConfig::default() })
            .with_http_connector(Connector(client))
            .build();
        let store = built.map_err(|error| failed(&bucket.name, &error))?;
        Ok(Self(Box::new(PrefixStore::new(store, bucket.prefix.as_str()))))
    }

    /// Returns a file, or `None` if there is no such file.
    pub(crate) async fn read(&self, path: &str) -> Result<Option<Vec<u8>>, DestinationError> {
        let found = match self.0.get(&path.into()).await {
            Err(Error::NotFound { .. }) => return Ok(None),
            found => found.map_err(|error| failed(path, &error))?,
        };
        if found.meta.size > FILE_BYTES_MAX {
            let reason = "it is longer than any file of an archive".to_owned();
            return Err(DestinationError::Failed { path: path.to_owned(), reason });
        }
        Ok(Some(found.bytes().await.map_err(|error| failed(path, &error))?.into()))
    }

    /// Writes a file unless it exists. Returns what the file has then.
    pub(crate) async fn create(
        &self,
        path: &str,
        file: &[u8],
    ) -> Result<Vec<u8>, DestinationError> {
        match self.0.put_opts(&path.into(), file.to_vec().into(), PutMode::Create.into()).await {
            Ok(_) => Ok(file.to_vec()),
            Err(error @ Error::AlreadyExists { .. }) => {
                self.read(path).await?.ok_or_else(|| failed(path, &error))
            }
            Err(error) => Err(failed(path, &error)),
        }
    }

    /// Writes a file, also in place of another one.
    pub(crate) async fn replace(&self, path: &str, file: Vec<u8>) -> Result<(), DestinationError> {
        self.0.put(&path.into(), file.into()).await.map(drop).map_err(|error| failed(path, &error))
    }
}

/// The body of a refusal may quote the credentials, so its text is not kept.
fn failed(path: &str, error: &Error) -> DestinationError {
    if matches!(error, Error::PermissionDenied { .. } | Error::Unauthenticated { .. }) {
        return DestinationError::Denied(path.to_owned());
    }
    let causes = std::iter::successors(Some::<&dyn std::error::Error>(error), |it| it.source());
    let text = causes.last().map_or_else(|| with_causes(error), ToString::to_string);
    // Of a response, only the status and the code of the error are kept.
    let (start, body) = text.split_once('<').unwrap_or((&text, ""));
    let code = body.split_once("Code>").and_then(|(_, rest)| rest.split('<').next());
    let reason = sanitise(&format!("{start}{}", code.unwrap_or_default()));
    DestinationError::Failed { path: path.to_owned(), reason }
}
