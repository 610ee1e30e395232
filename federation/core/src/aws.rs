//! The setting that a region's file and the client for AWS share. It is here so that neither crate
//! depends on the other.

/// Where the credentials for a service of AWS come from.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AwsCredentials {
    /// A private file, relative to the region's file.
    File(String),
    /// The platform on which the node runs.
    DefaultChain,
}

impl Default for AwsCredentials {
    /// Names no file, so that the platform's credentials are never used by omission.
    fn default() -> Self {
        Self::File(String::new())
    }
}
