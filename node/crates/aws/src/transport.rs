//! Makes the library's provider for an endpoint, and carries its requests.

use std::{fmt, io, path::Path, time::Duration};

use async_trait::async_trait;
use exequatur_core::{remote_text::sanitise, user_text};
use exequatur_platform::{
    error_chain::{causes, with_causes},
    net::roots::TrustRoots,
    user_file,
};
use futures_util::TryStreamExt as _;
use object_store::{
    ClientOptions, HeaderValue, RetryConfig, RetryError,
    aws::{AmazonS3Builder, AmazonS3ConfigKey as Setting, AwsCredentialProvider},
    client::{
        HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpResponse, HttpService,
    },
};
use reqwest::{Client, header, redirect};

use crate::{
    chain::{ContainerToken, Endpoint, Protocol, is_local},
    error::{CredentialsError, error_code},
};

/// The maximum size of a response. Credentials have a few KiB.
const RESPONSE_BYTES_MAX: usize = 64 << 10;
/// The maximum size of a file with a token of the platform.
const TOKEN_FILE_BYTES_MAX: usize = 64 << 10;
/// The time within which a request that has failed is sent again. The library's default is 3 minutes.
const RETRY_WITHIN: Duration = Duration::from_secs(2);

#[derive(Clone)]
pub(crate) struct Transport {
    pub(crate) endpoint: Endpoint,
    client: HttpClient,
}

impl Transport {
    pub(crate) fn new(endpoint: Endpoint, of_caller: &Client) -> Result<Self, CredentialsError> {
        let is_sts = matches!(endpoint.protocol, Protocol::WebIdentity { .. });
        let client = if is_sts || !is_local(&endpoint.url) {
            of_caller.clone()
        } else {
            direct_client(endpoint.url.scheme() == "https")?
        };
        Ok(Self { endpoint, client: HttpClient::new(client) })
    }

    /// Returns a provider with an empty cache. The library offers one only as a part of a bucket's client.
    pub(crate) fn provider(&self) -> Result<AwsCredentialProvider, CredentialsError> {
        let retry =
            RetryConfig { max_retries: 2, retry_timeout: RETRY_WITHIN, ..RetryConfig::default() };
        let builder = AmazonS3Builder::new()
            .with_bucket_name("unused")
            .with_retry(retry)
            .with_http_connector(self.clone());
        let url = self.endpoint.url.as_str();
        let builder = match &self.endpoint.protocol {
            Protocol::WebIdentity { role, session, token_file } => builder
                .with_config(Setting::StsEndpoint, url)
                .with_config(Setting::RoleArn, role)
                .with_config(Setting::RoleSessionName, session)
                .with_config(Setting::WebIdentityTokenFile, token_file),
            // The library takes a full URL only together with a token file. So `prepare` sets both
            // the URL and the token, for all agents alike.
            Protocol::Container(_) => {
                builder.with_config(Setting::ContainerCredentialsRelativeUri, "/")
            }
            Protocol::Instance => builder.with_metadata_endpoint(url.trim_end_matches('/')),
        };
        let bucket = builder.build().map_err(|error| self.explain(&error))?;
        Ok(AwsCredentialProvider::clone(bucket.credentials()))
    }

    /// Returns what may be shown of an error of the library.
    pub(crate) fn explain(&self, error: &object_store::Error) -> CredentialsError {
        let request = causes(error).find_map(|cause| cause.downcast_ref::<RetryError>());
        if let Some(request) = request
            && let Some(status) = request.status()
        {
            return self.endpoint.refused(status.as_u16(), request.body().and_then(error_code));
        }
        if let Some(path) = self.endpoint.token_file()
            && let Err(unread) = read_token(path)
        {
            return CredentialsError::TokenFile { path: path.into(), kind: unread.kind() };
        }
        // The innermost cause of a failed request is one of the network or of TLS. Any other error is
        // a parser's, which may quote the response.
        let reason = match request.and_then(|request| causes(request).last()) {
            Some(cause) => sanitise(&with_causes(cause)),
            None => "its response has another form than credentials have".to_owned(),
        };
        self.endpoint.unavailable(reason)
    }

    fn prepare(&self, request: &mut HttpRequest) -> io::Result<()> {
        match &self.endpoint.protocol {
            // The library puts the token into the URL, which servers and gateways log. The SDKs of AWS
            // send the same parameters as a form.
            Protocol::WebIdentity { .. } => {
                let form = request.uri().query().unwrap_or_default().to_owned();
                *request.body_mut() = form.into();
                let media_type = HeaderValue::from_static("application/x-www-form-urlencoded");
                request.headers_mut().insert(header::CONTENT_TYPE, media_type);
            }
            Protocol::Container(Some(token)) => {
                let token = match token {
                    ContainerToken::File(path) => read_token(path)?,
                    ContainerToken::Value(value) => value.clone(),
                };
                let mut value = HeaderValue::from_str(token.trim())
                    .map_err(|_| io::Error::other("its token is not one line of text"))?;
                value.set_sensitive(true);
                request.headers_mut().insert(header::AUTHORIZATION, value);
            }
            Protocol::Container(None) => {}
            Protocol::Instance => return Ok(()),
        }
        *request.uri_mut() = self.endpoint.url.as_str().parse().map_err(io::Error::other)?;
        Ok(())
    }
}

fn read_token(path: impl AsRef<Path>) -> io::Result<String> {
    let bytes = user_file::read(path.as_ref(), TOKEN_FILE_BYTES_MAX)?;
    user_text::decode(&bytes).map_err(|cause| io::Error::new(io::ErrorKind::InvalidData, cause))
}

/// Returns a client that uses no proxy, which would answer with the credentials of its own machine, or
/// see ours. It keeps no connection, because a connection belongs to the runtime that has opened it.
fn direct_client(uses_tls: bool) -> Result<Client, CredentialsError> {
    let roots = if uses_tls { TrustRoots::system() } else { TrustRoots::none() };
    let tls = roots.client_config().map_err(|error| CredentialsError::Client(error.to_string()))?;
    Client::builder()
        .no_proxy()
        .tls_backend_preconfigured(tls)
        .redirect(redirect::Policy::none())
        .pool_max_idle_per_host(0)
        .build()
        .map_err(|error| CredentialsError::Client(with_causes(&error)))
}

impl fmt::Debug for Transport {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(&self.endpoint.server())
    }
}

impl HttpConnector for Transport {
    fn connect(&self, _: &ClientOptions) -> object_store::Result<HttpClient> {
        Ok(HttpClient::new(self.clone()))
    }
}

#[async_trait]
impl HttpService for Transport {
    async fn call(&self, mut request: HttpRequest) -> Result<HttpResponse, HttpError> {
        self.prepare(&mut request)
            .map_err(|error| HttpError::new(HttpErrorKind::InvalidRequest, error))?;
        let (head, body) = self.client.execute(request).await?.into_parts();
        let mut chunks = body.bytes_stream();
        let mut bytes = Vec::new();
        while let Some(chunk) = chunks.try_next().await? {
            bytes.extend_from_slice(&chunk);
            if bytes.len() > RESPONSE_BYTES_MAX {
                let error = io::Error::other("its response is too long for credentials");
                return Err(HttpError::new(HttpErrorKind::Decode, error));
            }
        }
        Ok(HttpResponse::from_parts(head, bytes.into()))
    }
}
