//! What becomes of a region's users between the `apply` of a file and its approval.
//!
//! A file gives users up at once, and gets further ones only when every region has approved it. A file that
//! does both, or that cannot be approved, is therefore in force by half.

use std::collections::BTreeMap;

use exequatur_core::{region::RegionId, shell::word};

use super::{DocumentChange, DocumentError, FederationDocument, RegionProfile, Users, printable};

/// The reason why a region's file must not be put in force with a document.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ProfileFault {
    /// The file selects a provider's users by other claims than the document.
    #[error(
        "this would leave users of {provider} without a home: `home_region` names {named}, but the \
         regions have agreed on {agreed}"
    )]
    OtherClaims {
        /// The issuer of the provider.
        provider: String,
        /// The claims of the file, in their order.
        named: String,
        /// Those of the document.
        agreed: String,
    },
    /// The file replaces some users by others.
    #[error(
        "this would leave users of {given_up} without a home: `{region}` gives them up at once, but gets \
         further users of {asked_for} only when every region has approved that"
    )]
    Replaces {
        /// The region of the file.
        region: RegionId,
        /// The issuer of the provider that loses users.
        given_up: String,
        /// That of the provider that gains some.
        asked_for: String,
    },
    /// The document would not be valid with the file.
    #[error("the other regions cannot approve this file: {fault}")]
    Unapprovable {
        /// The region of the file.
        region: RegionId,
        /// The fault of that document.
        fault: DocumentError,
    },
}

impl ProfileFault {
    /// Returns the next step.
    #[must_use]
    pub fn next_step(&self) -> String {
        match self {
            Self::OtherClaims { agreed, .. } => format!(
                "keep {agreed} with the approved values, and add a further claim at the end of `otherwise`"
            ),
            Self::Replaces { region, given_up, asked_for } => {
                let alias = if given_up == asked_for {
                    ""
                } else {
                    ". If the provider has only moved, keep its `issuer`, and add the new one to \
                     `issuer_aliases`"
                };
                format!(
                    "change it in two steps: keep the present users while you add the further ones, and \
                     give them up when every region has approved that. Or first apply a file that only \
                     gives users up, and run `exequatur approve {}`{alias}",
                    word(region.as_str())
                )
            }
            Self::Unapprovable { region, fault: DocumentError::SharedUsers { one, other, .. } } => {
                let owner = if one == region { other } else { one };
                format!(
                    "leave these users out of `home_region`. If they are to move here, `{owner}` must give \
                     them up first, with `exequatur apply` and `exequatur approve {}` there",
                    word(owner.as_str())
                )
            }
            Self::Unapprovable { .. } => {
                "correct that in `[region]` or in `home_region` of the `[[provider]]`".to_owned()
            }
        }
    }
}

impl FederationDocument {
    /// Returns the users whom a region serves with this profile in its file, by the issuer of their provider.
    #[must_use]
    pub fn served_users(
        &self,
        region: &RegionId,
        profile: &RegionProfile,
    ) -> BTreeMap<String, Users> {
        let Some(approved) = self.regions.get(region).filter(|_| !self.is_alone(region)) else {
            return profile.users.clone();
        };
        let both = profile.users.iter().filter_map(|(provider, users)| {
            Some((provider.clone(), users.intersect(approved.profile.users.get(provider)?)?))
        });
        both.collect()
    }

    /// Checks that a region's file with this profile can come into force as a whole.
    ///
    /// # Errors
    /// The file cannot be approved, or users would have no home until it is.
    pub fn check_profile(
        &self,
        region: &RegionId,
        profile: &RegionProfile,
    ) -> Result<(), ProfileFault> {
        // A region that has not joined has no users to lose, and one that is alone needs no approval.
        let joined = self.regions.get(region).filter(|own| own.identity.is_some());
        if let Some(own) = joined.filter(|_| !self.is_alone(region)) {
            check_users(region, &own.profile.users, &profile.users)?;
        }
        let change = DocumentChange::Profile(region.clone(), profile.clone());
        let unapprovable = |fault| ProfileFault::Unapprovable { region: region.clone(), fault };
        change.apply(self).map(drop).map_err(unapprovable)
    }
}

/// Returns the first provider that has a user in `some` who may not be in `others`.
#[must_use]
pub fn provider_beyond<'u>(
    some: &'u BTreeMap<String, Users>,
    others: &BTreeMap<String, Users>,
) -> Option<&'u str> {
    let exceeds = |(provider, users): &(&String, &Users)| {
        others.get(*provider).and_then(|other| other.intersect(users)).as_ref() != Some(*users)
    };
    some.iter().find(exceeds).map(|(provider, _)| provider.as_str())
}

fn check_users(
    region: &RegionId,
    approved: &BTreeMap<String, Users>,
    named: &BTreeMap<String, Users>,
) -> Result<(), ProfileFault> {
    let Some((given_up, asked_for)) =
        provider_beyond(approved, named).zip(provider_beyond(named, approved))
    else {
        return Ok(());
    };
    let claims = |users: &Users| {
        let claims = users.chain().into_iter().map(|claim| format!("`{}`", claim.from));
        printable(&Vec::from_iter(claims).join(", then "))
    };
    let other_claims = named.iter().find_map(|(provider, users)| {
        let agreed = approved.get(provider).filter(|agreed| agreed.diverges(users))?;
        let provider = printable(provider);
        Some(ProfileFault::OtherClaims { provider, named: claims(users), agreed: claims(agreed) })
    });
    Err(other_claims.unwrap_or_else(|| ProfileFault::Replaces {
        region: region.clone(),
        given_up: printable(given_up),
        asked_for: printable(asked_for),
    }))
}
