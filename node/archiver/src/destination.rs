//! The folder or bucket of an archive. Only this module uses `object_store`.

use std::{error::Error as StdError, iter::successors, path::PathBuf, time::Duration};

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
    ClientOptions, Error, ObjectStore, ObjectStoreExt as _, PutMode, RetryConfig, RetryError,
    aws::{AmazonS3Builder, Checksum},
    client::{HttpClient, HttpConnector},
    local::LocalFileSystem,
    prefix::PrefixStore,
};

/// The time limit for one file.
const DEADLINE: Duration = Duration::from_secs(60);
/// The maximum length of an error code. The longest ones of S3 have about 50 characters.
const CODE_CHARS_MAX: usize = 64;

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
        "the server refuses access to `{path}` with status {status} and {}: {}",
        describe_code(code.as_deref()),
        next_step(*status, code.as_deref())
    )]
    Refused { path: String, status: u16, code: Option<String> },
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

/// The body of a refusal may quote the credentials, so only its error code is kept.
fn failed(path: &str, error: &Error) -> DestinationError {
    let path = path.to_owned();
    let causes = || successors(Some::<&(dyn StdError + 'static)>(error), |&cause| cause.source());
    let response = causes().find_map(|cause| cause.downcast_ref::<RetryError>());
    if let Some(response) = response
        && let Some(status) = response.status()
    {
        let code = response.body().and_then(error_code).map(str::to_owned);
        return DestinationError::Refused { path, status: status.as_u16(), code };
    }
    // The outer errors repeat the URL, and the time that the request took.
    let text = causes().last().map_or_else(|| with_causes(error), ToString::to_string);
    DestinationError::Failed { path, reason: sanitise(&text) }
}

/// Returns the element `Code` of an S3 error response, if it has the form of a code.
fn error_code(body: &str) -> Option<&str> {
    let (code, _) = body.split_once("<Code>")?.1.split_once("</Code>")?;
    let is_word = code.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"._-".contains(&byte));
    (is_word && (1..=CODE_CHARS_MAX).contains(&code.len())).then_some(code)
}

fn describe_code(code: Option<&str>) -> String {
    code.map_or_else(|| "no error code".to_owned(), |code| format!("the code `{code}`"))
}

/// Returns what an operator can do about an error response. The codes are those of the Amazon S3 API
/// reference, "Error responses".
fn next_step(status: u16, code: Option<&str>) -> &'static str {
    match (code, status) {
        (Some("InvalidObjectState"), _) => {
            "the object is in cold storage. Restore it, and let lifecycle rules move objects only to \
             storage classes that can be read at once"
        }
        (Some("InvalidAccessKeyId"), _) => {
            "the server does not know the access key. Write a valid one into `credentials_file`, or \
             correct `s3.endpoint`"
        }
        (Some("SignatureDoesNotMatch"), _) => {
            "compare the secret in `credentials_file` with that of the access key"
        }
        (Some("AccessDenied"), _) => {
            "grant `s3:GetObject`, `s3:PutObject` and `s3:ListBucket`, and check that no policy of \
             the bucket denies them"
        }
        (Some("RequestTimeTooSkewed"), _) => "correct the clock of this machine or of the server",
        (Some("AuthorizationHeaderMalformed" | "InvalidRegion" | "PermanentRedirect"), _) => {
            "compare `s3.region` and `s3.endpoint` with those of the bucket"
        }
        (Some("NoSuchBucket"), _) => "create the bucket, or correct its name",
        (_, 429 | 500..) => "the node tries again. If this lasts, check the server",
        (Some(_), _) => "look the code up in the server's documentation",
        (None, _) => "check `s3.endpoint`, and the log of the server or of a proxy before it",
    }
}

#[cfg(test)]
mod tests {
    use std::{
        io::{BufRead as _, BufReader, Write as _},
        net::TcpListener,
        thread,
    };

    use super::*;

    const SECRET: &str = "the-secret";

    /// Returns the message for a file that a server refuses with status 403 and this body.
    async fn refusal(body: &str) -> String {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let endpoint = format!("http://{}", listener.local_addr().unwrap());
        let response =
            format!("HTTP/1.1 403 Forbidden\r\ncontent-length: {}\r\n\r\n{body}", body.len());
        let server = thread::spawn(move || {
            let (mut stream, _) = listener.accept().unwrap();
            let end =
                BufReader::new(&stream).lines().find(|line| line.as_ref().unwrap().is_empty());
            assert!(end.is_some(), "the request is incomplete");
            stream.write_all(response.as_bytes()).unwrap();
        });
        let directory = tempfile::tempdir().unwrap();
        let credentials = private_file::Replacement::begin(&directory.path().join("credentials"));
        credentials.unwrap().commit(format!("id:{SECRET}").as_bytes()).unwrap();
        let bucket = Bucket {
            name: "logs".to_owned(),
            prefix: String::new(),
            endpoint,
            region: "eu".to_owned(),
            credentials_file: "credentials".to_owned(),
            ca_file: None,
        };
        let egress = Egress {
            directory: directory.path(),
            proxy: None,
            ca_file: None,
            ca_pem: None,
            bearer_token: None,
        };
        let destination = Destination::open_bucket(&bucket, egress).unwrap();
        let said = with_causes(&destination.read("checkpoint").await.unwrap_err());
        server.join().unwrap();
        assert!(said.contains("status 403") && !said.contains(SECRET), "{said}");
        said
    }

    #[tokio::test]
    async fn a_refusal_shows_the_servers_code_and_a_step_for_it() {
        for (code, step) in [
            ("InvalidObjectState", "cold storage"),
            ("InvalidAccessKeyId", "`credentials_file`"),
            ("AccessDenied", "grant `s3:GetObject`"),
            ("XMinioSomethingNew", "the server's documentation"),
        ] {
            let body = format!("<Error><Code>{code}</Code><Message>{SECRET}</Message></Error>");
            let said = refusal(&body).await;
            assert!(said.contains(&format!("`{code}`")) && said.contains(step), "{said}");
            assert_eq!(said.contains("grant"), code == "AccessDenied", "{said}");
        }
    }

    #[tokio::test]
    async fn other_text_of_a_refusal_is_not_shown() {
        let long = format!("<Code>{}</Code>", "a".repeat(CODE_CHARS_MAX + 1));
        for body in [SECRET, "<Code>one\nline more</Code>", long.as_str()] {
            let said = refusal(body).await;
            assert!(said.contains("no error code"), "{said}");
        }
    }
}
