//! The keys that every table for a service of AWS has: `credentials` and `credentials_file`.

use exequatur_core::aws::AwsCredentials;
use schemars::JsonSchema;
use serde::Deserialize;

use super::{diagnostic::Report, key::Key, scalar::SecretFile};

/// A source of credentials that needs no stored secret.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum AwsCredentialsSetting {
    /// The `AWS_*` variables, a web identity, the container's role, or the instance's role.
    DefaultChain,
}

/// Reads the two keys of a table, which must have exactly one of them.
pub(super) fn credentials(
    setting: &Key<AwsCredentialsSetting>,
    file: &Key<SecretFile>,
    report: &mut Report<'_>,
) -> Option<AwsCredentials> {
    let (message, hint) = match (setting.is_set, file.is_set) {
        (true, false) => {
            return setting
                .get()
                .map(|AwsCredentialsSetting::DefaultChain| AwsCredentials::DefaultChain);
        }
        (false, true) => return file.string().map(AwsCredentials::File),
        (true, true) => {
            ("`credentials` and `credentials_file` exclude each other", "remove one of them")
        }
        (false, false) => (
            "this table needs `credentials` or `credentials_file`",
            "write `credentials = \"default-chain\"` for the role of the pod, task or instance, or \
             name a file with an access key as `credentials_file`",
        ),
    };
    report.error(&setting.location, message, Some(hint.to_owned()));
    None
}
