//! Finds the issuer of a provider, its other names, and the place of its keys.

use exequatur_core::remote_text::sanitise;
use exequatur_policy::config::{KeyLocation, preset_for_issuer};
use exequatur_providers::{
    DocumentFetcher, IssuerMetadata, RemoteUrl, UrlError, discover, fetch_metadata,
};

use super::{product, sample::Sample};
use crate::{CliError, Exit};

/// The `iss` of Google's tokens. Some have the second.
const GOOGLE: [&str; 2] = ["https://accounts.google.com", "accounts.google.com"];

/// What the `[[provider]]` says about the provider's address.
pub(super) struct Provider {
    pub(super) issuer: String,
    pub(super) aliases: Vec<String>,
    pub(super) keys: KeyLocation,
    /// `None` if the operator has named the keys.
    pub(super) metadata: Option<IssuerMetadata>,
    pub(super) preset: Option<&'static str>,
}

impl Provider {
    /// Finds the provider of a token, or the one at `from`. With both, `from` is the address of the
    /// metadata. If the operator has named the `keys`, nothing is fetched.
    pub(super) async fn find(
        fetcher: &dyn DocumentFetcher,
        from: Option<&str>,
        sample: Option<&Sample>,
        keys: Option<KeyLocation>,
    ) -> Result<Self, CliError> {
        // The arguments have at least one of the two.
        let named = sample.map(|sample| sample.issuer.as_str()).or(from).unwrap_or_default();
        let [google, alias] = GOOGLE;
        let issuer = if named == alias { google } else { named };
        let mut provider = match (keys, sample) {
            (Some(_), _) if from.is_some_and(|from| from != issuer) => {
                return Err(other_issuer(issuer, from.unwrap_or_default()));
            }
            (Some(keys), _) => {
                let preset = preset_for_issuer(issuer);
                let issuer = issuer.to_owned();
                Self { issuer, aliases: Vec::new(), keys, metadata: None, preset }
            }
            (None, Some(sample)) => Self::find_for_token(fetcher, from, issuer, sample).await?,
            (None, None) => Self::discover(fetcher, issuer).await?,
        };
        if provider.issuer == google {
            provider.aliases.push(alias.to_owned());
        }
        if let Some(sample) = sample {
            // Every token of a platform for jobs shows the platform.
            let of_server = provider.preset.filter(|preset| !product::is_for_jobs(preset));
            provider.preset = sample.preset.or(of_server);
        }
        Ok(provider)
    }

    async fn discover(fetcher: &dyn DocumentFetcher, issuer: &str) -> Result<Self, CliError> {
        let metadata = discover(fetcher, &address(issuer)?).await;
        let metadata = metadata.map_err(|error| CliError::remote(&error))?;
        Ok(Self::from_metadata(issuer, metadata))
    }

    /// Finds the metadata for a token, which some products do not publish below its `iss`.
    async fn find_for_token(
        fetcher: &dyn DocumentFetcher,
        from: Option<&str>,
        issuer: &str,
        sample: &Sample,
    ) -> Result<Self, CliError> {
        let place = from.map(str::to_owned).or_else(|| product::metadata_address(sample));
        let Some(place) = place.filter(|place| place != issuer) else {
            return Self::discover(fetcher, issuer).await;
        };
        let metadata = match fetch_metadata(fetcher, &address(&place)?).await {
            Ok(metadata) => metadata,
            // The address was a guess.
            Err(error) if from.is_none() && RemoteUrl::issuer(issuer).is_ok() => {
                return Self::discover(fetcher, issuer).await.map_err(|_| CliError::remote(&error));
            }
            Err(error) => return Err(CliError::remote(&error)),
        };
        // The metadata came from another address than the issuer, so it must name the token's
        // issuer.
        if metadata.issuer != issuer && metadata.access_token_issuer.as_deref() != Some(issuer) {
            return Err(other_issuer(issuer, &metadata.issuer));
        }
        Ok(Self::from_metadata(&place, metadata))
    }

    /// Describes the provider whose metadata is below `place`.
    fn from_metadata(place: &str, metadata: IssuerMetadata) -> Self {
        let issuer = metadata.issuer.clone();
        let aliases = metadata.access_token_issuer.iter().filter(|alias| **alias != issuer);
        let aliases: Vec<String> = aliases.cloned().collect();
        // An alias that is an acceptable URL would be asked for metadata of its own.
        let keys =
            if place == issuer && aliases.iter().all(|alias| RemoteUrl::issuer(alias).is_err()) {
                KeyLocation::Discovery(issuer.clone())
            } else {
                KeyLocation::Url(metadata.jwks_uri.to_string())
            };
        Self { issuer, aliases, keys, preset: product::preset(&metadata), metadata: Some(metadata) }
    }
}

fn address(issuer: &str) -> Result<RemoteUrl, CliError> {
    RemoteUrl::issuer(issuer).map_err(|error: UrlError| {
        let text = format_args!(
            "the keys cannot be discovered: {error}. If that is `iss` of the tokens, name the keys \
             with --jwks-uri or --jwks-file"
        );
        CliError::new(Exit::Local, text)
    })
}

fn other_issuer(of_token: &str, other: &str) -> CliError {
    let [of_token, other] = [of_token, other].map(sanitise);
    let text = format_args!(
        "the token is from `{of_token}`, but the provider is `{other}`: leave out --from, or name \
         the keys with --jwks-uri"
    );
    CliError::new(Exit::Local, text)
}
