//! The options with which a command reaches an archive at `s3://BUCKET/PREFIX`.

use std::path::{Path, PathBuf};

use clap::Args;
use exequatur_aws::{CredentialSource, DEFAULT_PROFILE, public_endpoint};
use exequatur_evidence::bundles::BucketPlace;
use exequatur_policy::{config::Bucket, url::RemoteUrl};

use crate::{CliError, Exit, connection::variable};

/// How a bucket is reached. The variables are those of the AWS SDKs and Tools Reference Guide.
#[derive(Debug, Args)]
pub(super) struct BucketAccess {
    /// For a bucket: the URL of its server. The default is $AWS_ENDPOINT_URL_S3, $AWS_ENDPOINT_URL, or
    /// else Amazon S3.
    #[arg(long, value_name = "URL")]
    s3_endpoint: Option<String>,
    /// For a bucket: its region. The default is $AWS_REGION, $AWS_DEFAULT_REGION, or else `us-east-1`.
    #[arg(long, value_name = "NAME")]
    s3_region: Option<String>,
    /// For a bucket: a private file like the `credentials_file` of an archive. The default is
    /// $AWS_ACCESS_KEY_ID with $AWS_SECRET_ACCESS_KEY and $AWS_SESSION_TOKEN, $AWS_SHARED_CREDENTIALS_FILE,
    /// or else `~/.aws/credentials`. $AWS_PROFILE selects a section of the file.
    #[arg(long, value_name = "FILE")]
    s3_credentials_file: Option<PathBuf>,
    /// For a bucket: use the default chain, as `credentials = "default-chain"` does, and so the role of
    /// the pod, task or instance.
    #[arg(long, conflicts_with = "s3_credentials_file")]
    s3_default_chain: bool,
    /// For a bucket: a PEM file of CAs that verify its server in addition to the system's. The default is
    /// $AWS_CA_BUNDLE.
    #[arg(long, value_name = "FILE")]
    s3_ca_file: Option<String>,
}

/// Returns the value of the first of these variables that is set.
fn first_variable(names: &[&str]) -> Option<String> {
    names.iter().find_map(|name| variable(name)).map(|value| value.to_string_lossy().into_owned())
}

impl BucketAccess {
    /// Returns whether the command line has one of these options.
    pub(super) const fn is_given(&self) -> bool {
        self.s3_endpoint.is_some()
            || self.s3_region.is_some()
            || self.s3_credentials_file.is_some()
            || self.s3_default_chain
            || self.s3_ca_file.is_some()
    }

    /// Returns the bucket that an argument names, or `None` if it is the path of a file or a folder.
    pub(super) fn place(&self, argument: &Path) -> Result<Option<BucketPlace>, CliError> {
        let Some(place) = argument.to_str().and_then(|text| text.strip_prefix("s3://")) else {
            return Ok(None);
        };
        Ok(Some(BucketPlace {
            bucket: self.settings(place)?,
            credentials: self.credential_source()?,
        }))
    }

    fn settings(&self, place: &str) -> Result<Bucket, CliError> {
        let (name, prefix) = place.split_once('/').unwrap_or((place, ""));
        let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte);
        if name.is_empty() || !name.bytes().all(is_plain) {
            let text = "this is no name of a bucket: write s3://BUCKET/PREFIX, with letters, digits and `-_.`";
            return Err(CliError::new(Exit::Local, text));
        }
        let or_variable = |option: &Option<String>, names: &[&str]| {
            option.clone().or_else(|| first_variable(names))
        };
        let region = or_variable(&self.s3_region, &["AWS_REGION", "AWS_DEFAULT_REGION"])
            .unwrap_or_else(|| "us-east-1".to_owned());
        let endpoint = or_variable(&self.s3_endpoint, &["AWS_ENDPOINT_URL_S3", "AWS_ENDPOINT_URL"])
            .unwrap_or_else(|| public_endpoint("s3", &region));
        // Records and session tokens must not cross a network in plain text.
        let endpoint = RemoteUrl::issuer(&endpoint).map_err(|error| {
            CliError::new(
                Exit::Local,
                format_args!("the endpoint of the bucket cannot be used: {error}"),
            )
        })?;
        Ok(Bucket {
            name: name.to_owned(),
            prefix: prefix.trim_matches('/').to_owned(),
            endpoint: endpoint.as_str().to_owned(),
            region,
            ca_file: or_variable(&self.s3_ca_file, &["AWS_CA_BUNDLE"]),
            ..Bucket::default()
        })
    }

    fn credential_source(&self) -> Result<CredentialSource, CliError> {
        // The chain begins with these variables, and refuses one without the other.
        let has_key = first_variable(&["AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY"]).is_some();
        if self.s3_default_chain || (has_key && self.s3_credentials_file.is_none()) {
            return Ok(CredentialSource::DefaultChain);
        }
        let named = self.s3_credentials_file.clone();
        let named = named.or_else(|| variable("AWS_SHARED_CREDENTIALS_FILE").map(PathBuf::from));
        let usual = variable("HOME").map(|home| Path::new(&home).join(".aws/credentials"));
        let Some(path) = named.or_else(|| usual.filter(|file| file.exists())) else {
            let text = "a bucket needs credentials: add `--s3-credentials-file FILE`, or set \
                        AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY. For the role of a pod, task or \
                        instance, add `--s3-default-chain`";
            return Err(CliError::new(Exit::Local, text));
        };
        let profile =
            first_variable(&["AWS_PROFILE"]).unwrap_or_else(|| DEFAULT_PROFILE.to_owned());
        Ok(CredentialSource::File { path, profile })
    }
}
