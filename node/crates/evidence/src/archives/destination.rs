//! The folder or bucket of an archive. No other module of this crate uses `object_store`.

use std::{error::Error as StdError, iter::successors, path::PathBuf, sync::Arc, time::Duration};

use exequatur_archive::{EDGES, FILE_BYTES_MAX, LogPath};
use exequatur_aws::{CredentialSource, Credentials, CredentialsError, error_code};
use exequatur_core::remote_text::sanitise;
use exequatur_platform::error_chain::with_causes;
use exequatur_policy::config::{Bucket, Encryption};
use exequatur_providers::{Egress, EgressError, FetchLimits, TrustRoots};
use futures_util::TryStreamExt as _;
use object_store::{
    Attribute, Attributes, ClientOptions, CredentialProvider as _, Error, GetResult, HeaderMap,
    HeaderValue, ObjectStore, ObjectStoreExt as _, PutMode, PutOptions, RetryConfig, RetryError,
    aws::{AmazonS3Builder, AwsAuthorizer, Checksum},
    client::{HttpClient, HttpConnector, HttpRequest, HttpRequestBody},
    local::LocalFileSystem,
    path::Path,
    prefix::PrefixStore,
};

/// The time limit for one request, with its response.
const DEADLINE: Duration = Duration::from_secs(30);
/// The time within which a request that has failed is sent again. It is less than [`DEADLINE`], so that
/// a caller does not wait several times for a server that hangs.
const RETRY_WITHIN: Duration = Duration::from_secs(10);
/// The number of bytes after which the body of a response about a file is no longer read.
const DESCRIPTION_BYTES_MAX: usize = 16 << 10;

pub(super) struct Destination {
    files: Box<dyn ObjectStore>,
    /// It is `None` for a folder.
    server: Option<Server>,
}

/// The connection to the server of a bucket.
struct Server {
    /// The same files, with a header that only uploads may have.
    uploads: Box<dyn ObjectStore>,
    client: HttpClient,
    credentials: Credentials,
    region: String,
    /// The URL of the archive's root, without a final slash.
    root: String,
}

/// A server's response about a file.
pub(super) struct Description {
    headers: HeaderMap,
    /// The beginning of the body.
    pub(super) body: String,
}

/// The reason why an archive cannot be read or written.
#[derive(Debug, thiserror::Error)]
pub(super) enum DestinationError {
    #[error("there are no credentials for the bucket")]
    Credentials(#[from] CredentialsError),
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
    #[error(
        "cannot create `{path}`, because the folder's file system has no hard links, which keep one machine \
         from replacing another's file: use one that has them, such as NFS, or a bucket"
    )]
    NoHardLinks { path: String },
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

fn client(egress: Egress<'_>) -> Result<reqwest::Client, EgressError> {
    egress
        .client(&TrustRoots::system(), FetchLimits { deadline: DEADLINE, ..FetchLimits::STANDARD })
}

impl Destination {
    /// Opens a folder. A missing one may be a missing mount, so it is not created.
    pub(super) fn open_folder(path: PathBuf) -> Result<Self, DestinationError> {
        let folder = LocalFileSystem::new_with_prefix(&path).ok().filter(|_| path.is_dir());
        let folder = folder.ok_or(DestinationError::NoFolder(path))?.with_fsync(true);
        Ok(Self { files: Box::new(folder), server: None })
    }

    /// Opens the bucket of a revision, and reads its credentials. It does not connect.
    pub(super) fn open(bucket: &Bucket, egress: Egress<'_>) -> Result<Self, DestinationError> {
        let source = CredentialSource::configured(&bucket.credentials, egress.directory);
        if !matches!(source, CredentialSource::DefaultChain) {
            return Self::open_bucket(bucket, &source, egress);
        }
        // STS gets the machine's identity token. With the proxy and the authorities of a revision, its author
        // could pose as STS, so only the machine's environment decides the route.
        let bundle = std::env::var_os("AWS_CA_BUNDLE").filter(|path| !path.is_empty());
        let of_machine = Egress {
            directory: "".as_ref(),
            proxy: None,
            ca_file: bundle.as_ref().map(AsRef::as_ref),
            ca_pem: None,
            bearer_token: None,
        };
        let credentials = Credentials::new(&source, &bucket.region, &client(of_machine)?)?;
        Self::with_client(bucket, client(egress)?, credentials)
    }

    /// Opens a bucket with the credentials of `source`, whatever its settings name. `egress` is also the route
    /// to STS.
    pub(super) fn open_bucket(
        bucket: &Bucket,
        source: &CredentialSource,
        egress: Egress<'_>,
    ) -> Result<Self, DestinationError> {
        let client = client(egress)?;
        let credentials = Credentials::new(source, &bucket.region, &client)?;
        Self::with_client(bucket, client, credentials)
    }

    fn with_client(
        bucket: &Bucket,
        client: reqwest::Client,
        credentials: Credentials,
    ) -> Result<Self, DestinationError> {
        let endpoint = bucket.endpoint.trim_end_matches('/');
        let builder = AmazonS3Builder::new()
            .with_endpoint(endpoint)
            .with_region(&bucket.region)
            .with_bucket_name(&bucket.name)
            .with_credentials(Arc::new(credentials.clone()))
            .with_retry(RetryConfig {
                max_retries: 2,
                retry_timeout: RETRY_WITHIN,
                ..RetryConfig::default()
            })
            .with_http_connector(Connector(client.clone()));
        let unusable = |error: Error| failed(&bucket.name, &error);
        let uploads = for_uploads(builder.clone(), bucket).and_then(AmazonS3Builder::build);
        let root = format!("{endpoint}/{}/{}", bucket.name, bucket.prefix);
        let server = Server {
            uploads: Box::new(PrefixStore::new(uploads.map_err(unusable)?, bucket.prefix.as_str())),
            client: HttpClient::new(client),
            credentials,
            region: bucket.region.clone(),
            root: root.trim_end_matches('/').to_owned(),
        };
        let files = PrefixStore::new(builder.build().map_err(unusable)?, bucket.prefix.as_str());
        Ok(Self { files: Box::new(files), server: Some(server) })
    }

    /// Returns the stored bytes of a file, whatever its `Content-Encoding` is, or `None` if there is no
    /// such file.
    pub(super) async fn read(&self, path: &str) -> Result<Option<Vec<u8>>, DestinationError> {
        let Some(found) = self.get(path).await? else { return Ok(None) };
        if found.meta.size > FILE_BYTES_MAX {
            let reason = "it is longer than any file of an archive".to_owned();
            return Err(DestinationError::Failed { path: path.to_owned(), reason });
        }
        Ok(Some(found.bytes().await.map_err(|error| failed(path, &error))?.into()))
    }

    /// Reads like [`Self::read`], but truncates an oversized file to a length that is still over
    /// the limit. A verifier holds that against the file's own log, and not against the whole
    /// bucket.
    pub(super) async fn read_beginning(
        &self,
        path: &str,
    ) -> Result<Option<Vec<u8>>, DestinationError> {
        let Some(found) = self.get(path).await? else { return Ok(None) };
        let mut chunks = found.into_stream();
        let mut bytes = Vec::new();
        while bytes.len() as u64 <= FILE_BYTES_MAX
            && let Some(chunk) = chunks.try_next().await.map_err(|error| failed(path, &error))?
        {
            bytes.extend_from_slice(&chunk);
        }
        Ok(Some(bytes))
    }

    async fn get(&self, path: &str) -> Result<Option<GetResult>, DestinationError> {
        match self.files.get(&path.into()).await {
            Ok(found) => Ok(Some(found)),
            Err(error) => {
                let refusal = failed(path, &error);
                // A missing bucket and a proxy answer with status 404 too, and say nothing about the file.
                let is_absent = match self.server {
                    Some(_) => refusal.code() == Some("NoSuchKey"),
                    None => matches!(error, Error::NotFound { .. }),
                };
                if is_absent { Ok(None) } else { Err(refusal) }
            }
        }
    }

    /// Returns the sorted paths, from the archive's root, of all files below a folder such as
    /// `REGION/LOG/heads/`. The empty prefix is the root. A folder that does not exist has no files.
    pub(super) async fn list(&self, prefix: &str) -> Result<Vec<String>, DestinationError> {
        let unlisted = |error: Error| failed(if prefix.is_empty() { "/" } else { prefix }, &error);
        let mut found = self.files.list(Some(&Path::from(prefix)));
        let mut paths = Vec::new();
        while let Some(file) = found.try_next().await.map_err(unlisted)? {
            paths.push(file.location.to_string());
        }
        paths.sort_unstable();
        Ok(paths)
    }

    /// Writes a file unless it exists. Returns what the file has then.
    pub(super) async fn create(
        &self,
        path: &str,
        file: &[u8],
    ) -> Result<Vec<u8>, DestinationError> {
        // Some servers ignore `If-None-Match`, Ceph 16 in every bucket with versions. They would hide a
        // conflict, and keep each repeated upload as a locked version. A read costs less than a write, so
        // every bucket is asked first, and nothing depends on how old its last test is.
        if self.server.is_some()
            && let Some(kept) = self.read(path).await?
        {
            return Ok(kept);
        }
        if self.write_if_absent(path, file.to_vec()).await? {
            return Ok(file.to_vec());
        }
        self.read(path).await?.ok_or_else(|| DestinationError::Failed {
            path: path.to_owned(),
            reason: "it can be neither created nor found".to_owned(),
        })
    }

    /// Writes a file on the condition that it does not exist. Returns false if the store refuses that.
    pub(super) async fn write_if_absent(
        &self,
        path: &str,
        file: Vec<u8>,
    ) -> Result<bool, DestinationError> {
        match self.put(path, file, PutMode::Create).await {
            Ok(()) => Ok(true),
            Err(Error::AlreadyExists { .. }) => Ok(false),
            Err(error) if self.server.is_none() && lacks_hard_links(&error) => {
                Err(DestinationError::NoHardLinks { path: path.to_owned() })
            }
            Err(error) => Err(failed(path, &error)),
        }
    }

    /// Writes a file, also in place of another one.
    pub(super) async fn replace(&self, path: &str, file: Vec<u8>) -> Result<(), DestinationError> {
        self.put(path, file, PutMode::Overwrite).await.map_err(|error| failed(path, &error))
    }

    async fn put(&self, path: &str, file: Vec<u8>, mode: PutMode) -> Result<(), Error> {
        // A folder refuses attributes.
        let (store, attributes) = match &self.server {
            Some(server) => (&server.uploads, attributes(path)),
            None => (&self.files, Attributes::new()),
        };
        let options = PutOptions { mode, attributes, ..PutOptions::default() };
        store.put_opts(&path.into(), file.into(), options).await.map(drop)
    }

    /// Sends `GET` for a file of a bucket, with a query such as `?retention` or an empty one. The library
    /// has no such request, and drops the headers of Object Lock. `path` is not percent-encoded.
    pub(super) async fn describe(
        &self,
        path: &str,
        query: &str,
    ) -> Result<Description, DestinationError> {
        let fail = |reason: String| DestinationError::Failed { path: path.to_owned(), reason };
        let server = self.server.as_ref().ok_or_else(|| fail("it is in no bucket".to_owned()))?;
        let mut request = HttpRequest::new(HttpRequestBody::empty());
        let url = format!("{}/{path}{query}", server.root);
        *request.uri_mut() = url.parse().map_err(|_| fail("its URL is malformed".to_owned()))?;
        let key =
            server.credentials.get_credential().await.map_err(|error| failed(path, &error))?;
        AwsAuthorizer::new(&key, "s3", &server.region)
            .try_authorize(&mut request, None)
            .map_err(|error| failed(path, &error))?;
        let response = server.client.execute(request).await;
        let (head, body) = response.map_err(|error| failed(path, &error))?.into_parts();
        let mut chunks = body.bytes_stream();
        let mut bytes = Vec::new();
        while bytes.len() < DESCRIPTION_BYTES_MAX
            && let Some(chunk) = chunks.try_next().await.map_err(|error| failed(path, &error))?
        {
            bytes.extend_from_slice(&chunk);
        }
        let body = String::from_utf8_lossy(&bytes).into_owned();
        if head.status.is_success() {
            return Ok(Description { headers: head.headers, body });
        }
        let code = error_code(&body);
        Err(DestinationError::Refused { path: path.to_owned(), status: head.status.as_u16(), code })
    }
}

impl Description {
    pub(super) fn header(&self, name: &str) -> Option<&str> {
        self.headers.get(name)?.to_str().ok()
    }
}

impl DestinationError {
    /// Returns the server's error code.
    pub(super) fn code(&self) -> Option<&str> {
        let Self::Refused { code, .. } = self else { return None };
        code.as_deref()
    }
}

/// Adds the checksum and the encryption to the settings of a client.
fn for_uploads(builder: AmazonS3Builder, bucket: &Bucket) -> Result<AmazonS3Builder, Error> {
    // A bucket with Object Lock refuses objects without a checksum, and some servers look for it only if
    // this header names it. The library can add a header only to all requests of a client.
    let mut headers = HeaderMap::new();
    headers.insert("x-amz-sdk-checksum-algorithm", HeaderValue::from_static("SHA256"));
    let builder = builder
        .with_checksum_algorithm(Checksum::SHA256)
        .with_client_options(ClientOptions::new().with_default_headers(headers));
    let algorithm = match (bucket.encryption, &bucket.kms_key_id) {
        (None, _) => return Ok(builder),
        (Some(Encryption::SseKms), Some(key)) => return Ok(builder.with_sse_kms_encryption(key)),
        (Some(Encryption::SseKms), None) => "aws:kms",
        (Some(Encryption::SseS3), _) => "AES256",
    };
    Ok(builder.with_config("aws_server_side_encryption".parse()?, algorithm))
}

/// Returns the headers with which a bucket serves a file to clients of C2SP `tlog-tiles`.
fn attributes(path: &str) -> Attributes {
    let name = LogPath::split(path).map_or(path, |(_, name)| name);
    let content_type = if name.starts_with("tile/") || name.starts_with(EDGES) {
        "application/octet-stream"
    } else if name.ends_with(".json") {
        "application/json"
    } else {
        "text/plain; charset=utf-8"
    };
    let mut attributes = Attributes::new();
    attributes.insert(Attribute::ContentType, content_type.into());
    if name.starts_with("tile/entries/") || name.starts_with("tile/kept/") {
        attributes.insert(Attribute::ContentEncoding, "gzip".into());
    }
    attributes
}

/// Converts an error of the library. The body of a refusal may quote the credentials, so only its
/// error code is kept.
fn failed(path: &str, error: &(dyn StdError + 'static)) -> DestinationError {
    let path = path.to_owned();
    let causes = || successors(Some(error), |&cause| cause.source());
    if let Some(cause) = causes().find_map(|cause| cause.downcast_ref::<CredentialsError>()) {
        return cause.clone().into();
    }
    let response = causes().find_map(|cause| cause.downcast_ref::<RetryError>());
    if let Some(response) = response
        && let Some(status) = response.status()
    {
        let code = response.body().and_then(error_code);
        return DestinationError::Refused { path, status: status.as_u16(), code };
    }
    if causes()
        .filter_map(|cause| cause.downcast_ref::<reqwest::Error>())
        .any(reqwest::Error::is_timeout)
    {
        let reason = format!("the server has not answered within {} s", DEADLINE.as_secs());
        return DestinationError::Failed { path, reason };
    }
    // The outer errors repeat the URL, and the time that the request took.
    let text = causes().last().map_or_else(|| with_causes(error), with_causes);
    DestinationError::Failed { path, reason: sanitise(&text) }
}

/// Returns whether a file could not be created because `link(2)` is not supported. Linux says that with
/// `EOPNOTSUPP` for a share, and with `EPERM` for FAT and some FUSE file systems.
fn lacks_hard_links(error: &(dyn StdError + 'static)) -> bool {
    const EPERM: i32 = 1;
    successors(Some(error), |&cause| cause.source())
        .filter_map(|cause| cause.downcast_ref::<std::io::Error>())
        .any(|cause| {
            cause.kind() == std::io::ErrorKind::Unsupported || cause.raw_os_error() == Some(EPERM)
        })
}

/// Returns the text of the first element of this name in a response of S3.
pub(super) fn element<'a>(body: &'a str, name: &str) -> Option<&'a str> {
    let (_, rest) = body.split_once(&format!("<{name}>"))?;
    Some(rest.split_once(&format!("</{name}>"))?.0)
}

pub(super) fn describe_code(code: Option<&str>) -> String {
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
            "the server does not know the access key. Correct `s3.endpoint`, or the key in \
             `credentials_file` or AWS_ACCESS_KEY_ID. In a file, a key id with a colon needs the form \
             with `aws_access_key_id`"
        }
        (Some("ExpiredToken" | "InvalidToken" | "InvalidTokenId" | "TokenRefreshRequired"), _) => {
            "write new temporary credentials into `credentials_file`, with their `aws_session_token`. \
             The default chain renews those of a role, but not those in AWS_SESSION_TOKEN"
        }
        (Some(code), _) if code.starts_with("KMS.") => {
            "check `s3.kms_key_id`, and that the access key may use that key"
        }
        (Some("SignatureDoesNotMatch"), _) => {
            "compare the secret in `credentials_file` or AWS_SECRET_ACCESS_KEY with that of the access \
             key. In a file, a key id with a colon needs the form with `aws_access_key_id`"
        }
        (Some("AccessDenied"), _) => {
            "grant `s3:GetObject`, `s3:PutObject` and `s3:ListBucket`, and check that no policy of \
             the bucket denies them, or demands `s3.encryption`"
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
    use super::*;
    use crate::archives::fake_bucket::{Behaviour, FakeBucket, SECRET};

    const LOG: &str = "eu/0123456789abcdef";

    /// Returns the message for a file that a server refuses with status 403 and this body.
    async fn refusal(body: &str) -> String {
        let server = FakeBucket::start(Behaviour::default());
        server.state().refusal = Some((403, body.to_owned()));
        let said = with_causes(&server.open().read("checkpoint").await.unwrap_err());
        assert!(said.contains("status 403") && !said.contains(SECRET), "{said}");
        said
    }

    #[tokio::test]
    async fn a_missing_bucket_is_no_missing_file() {
        let server = FakeBucket::start(Behaviour::default());
        assert_eq!(server.open().read("checkpoint").await.unwrap(), None);
        for body in ["<Code>NoSuchBucket</Code>", "a page of a proxy"] {
            server.state().refusal = Some((404, body.to_owned()));
            assert!(server.open().read("checkpoint").await.is_err(), "{body}");
        }
    }

    #[tokio::test]
    async fn a_file_is_not_replaced_where_the_condition_is_ignored() {
        let server =
            FakeBucket::start(Behaviour { ignores_condition: true, ..Behaviour::default() });
        let to = server.open();
        assert_eq!(to.create("tile", b"first").await.unwrap(), b"first");
        assert_eq!(to.create("tile", b"second").await.unwrap(), b"first");
        assert_eq!(server.requests("PUT").len(), 1);
    }

    #[tokio::test]
    async fn uploads_have_their_headers_and_reads_return_the_stored_bytes() {
        let mut server = FakeBucket::start(Behaviour::default());
        server.settings.encryption = Some(Encryption::SseKms);
        server.settings.kms_key_id = Some("audit".to_owned());
        for (name, header, is_gzip) in [
            ("tile/entries/000", "content-type: application/octet-stream", true),
            ("tile/kept/000", "x-amz-sdk-checksum-algorithm: SHA256", true),
            ("tile/0/000", "x-amz-server-side-encryption-aws-kms-key-id: audit", false),
            ("heads/1", "content-type: text/plain; charset=utf-8", false),
            ("heads/2", "x-amz-security-token: the-token", false),
        ] {
            let path = format!("{LOG}/{name}");
            server.open().create(&path, b"stored").await.unwrap();
            let sent = server.requests("PUT").pop().unwrap();
            assert!(sent.contains(header), "{sent}");
            assert_eq!(sent.contains("content-encoding: gzip"), is_gzip, "{sent}");
            assert_eq!(server.open().read(&path).await.unwrap().unwrap(), b"stored");
        }
        assert!(!server.requests("GET").concat().contains("checksum-algorithm"));
    }

    #[tokio::test]
    async fn a_list_has_all_pages_and_only_its_folder() {
        let server = FakeBucket::start(Behaviour::default());
        let folder = tempfile::tempdir().unwrap();
        let heads: Vec<String> = (1..=5).map(|size| format!("{LOG}/heads/{size}")).collect();
        for to in [server.open(), Destination::open_folder(folder.path().to_owned()).unwrap()] {
            assert!(to.list(&format!("{LOG}/heads/")).await.unwrap().is_empty());
            for path in heads.iter().chain([&format!("{LOG}/heads2")]) {
                to.create(path, b"head").await.unwrap();
            }
            assert_eq!(to.list(&format!("{LOG}/heads/")).await.unwrap(), heads);
            assert_eq!(to.list("").await.unwrap().len(), heads.len() + 1);
        }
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

    /// Opens a bucket with the credentials of a container's agent.
    fn open_with_agent(server: &FakeBucket, agent: &FakeBucket) -> Destination {
        let url = format!("{}/logs/role", agent.settings.endpoint);
        let environment =
            |name: &str| (name == "AWS_CONTAINER_CREDENTIALS_FULL_URI").then(|| url.clone());
        let client = server.egress().client(&TrustRoots::none(), FetchLimits::STANDARD).unwrap();
        let source = CredentialSource::DefaultChain;
        let credentials = Credentials::with_environment(&source, "eu", &client, &environment);
        Destination::with_client(&server.settings, client, credentials.unwrap()).unwrap()
    }

    #[tokio::test]
    async fn every_kind_of_request_uses_the_credentials_of_a_role() {
        let server = FakeBucket::start(Behaviour::default());
        let agent = FakeBucket::start(Behaviour::default());
        let role = r#"{"AccessKeyId": "ASIAROLE", "SecretAccessKey": "s", "Token": "of-the-role",
                       "Expiration": "2200-01-01T00:00:00Z"}"#;
        agent.state().files.insert("role".to_owned(), role.to_owned());
        let to = open_with_agent(&server, &agent);
        to.create("tile", b"first").await.unwrap();
        to.list("").await.unwrap();
        to.describe("tile", "").await.unwrap();
        let requests = server.requests("");
        assert_eq!(requests.len(), 4);
        for sent in requests {
            assert!(
                sent.contains("Credential=ASIAROLE/") && sent.contains("of-the-role"),
                "{sent}"
            );
        }
        assert_eq!(agent.requests("").len(), 1);
    }

    #[tokio::test]
    async fn a_refusal_of_credentials_is_not_taken_for_the_buckets() {
        let server = FakeBucket::start(Behaviour::default());
        // It answers with the code by which a bucket says that a file does not exist.
        let agent = FakeBucket::start(Behaviour::default());
        let to = open_with_agent(&server, &agent);
        for error in [
            to.read("tile").await.unwrap_err(),
            to.replace("tile", Vec::new()).await.unwrap_err(),
            to.list("").await.unwrap_err(),
        ] {
            let said = with_causes(&error);
            assert!(matches!(error, DestinationError::Credentials(_)), "{said}");
            assert!(said.contains("the container's agent") && said.contains("404"), "{said}");
        }
        assert!(server.requests("").is_empty());
    }

    mod long {
        use super::*;

        #[tokio::test]
        #[ignore = "slow: make test-long"]
        async fn a_server_that_hangs_is_asked_once() {
            let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
            let mut server = FakeBucket::start(Behaviour::default());
            server.settings.endpoint = format!("http://{}", listener.local_addr().unwrap());
            let said = with_causes(&server.open().list("").await.unwrap_err());
            assert!(said.contains("has not answered within 30 s"), "{said}");
            listener.set_nonblocking(true).unwrap();
            assert_eq!(listener.incoming().map_while(Result::ok).count(), 1);
        }
    }

    #[tokio::test]
    async fn other_text_of_a_refusal_is_not_shown() {
        let long = format!("<Code>{}</Code>", "a".repeat(65));
        for body in [SECRET, "<Code>one\nline more</Code>", long.as_str()] {
            let said = refusal(body).await;
            assert!(said.contains("no error code"), "{said}");
        }
    }
}
