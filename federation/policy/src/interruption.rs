//! The features of a region's file that a stand-in does not serve.

use crate::region_policy::RegionPolicy;

/// Something that users and clients of a region cannot do while another region stands in for it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Interruption {
    /// Logins that the region keeps cannot be continued.
    StoredLogins,
    /// The region's users cannot go to other regions.
    BorderCrossings,
    /// Users of other regions cannot come.
    Arrivals,
    /// Other regions do not introspect the new tokens.
    ForeignIntrospection,
    /// Services cannot exchange tokens that the region itself has issued. The stand-in exchanges
    /// those that it has issued.
    Calls,
}

impl Interruption {
    /// All interruptions.
    pub const ALL: [Self; 5] = [
        Self::StoredLogins,
        Self::BorderCrossings,
        Self::Arrivals,
        Self::ForeignIntrospection,
        Self::Calls,
    ];

    /// Returns the description for operators and reports.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::StoredLogins => "logins that the region keeps (`refresh_for`)",
            Self::BorderCrossings => "users who go to other regions (`[[border]]`)",
            Self::Arrivals => "users who come from other regions (`[[inbound_border]]`)",
            Self::ForeignIntrospection => "introspection in other regions (`introspect_in`)",
            Self::Calls => "calls for tokens that the region itself has issued (`calls`)",
        }
    }

    /// Returns whether the region receives the refused requests, so that it can count them.
    #[must_use]
    pub const fn is_counted(self) -> bool {
        !matches!(self, Self::ForeignIntrospection)
    }

    /// Returns the clients, regions or services of a region that the interruption affects.
    #[must_use]
    pub fn affected(self, policy: &RegionPolicy) -> Vec<&str> {
        let clients = policy.clients.values();
        match self {
            Self::StoredLogins => clients
                .filter(|client| client.refresh_for.is_some())
                .map(|client| client.id.as_str())
                .collect(),
            Self::BorderCrossings => clients
                .filter(|client| !client.borders.is_empty())
                .map(|client| client.id.as_str())
                .collect(),
            Self::Arrivals => policy.inbound_borders.keys().map(|region| region.as_str()).collect(),
            Self::ForeignIntrospection => {
                let read = policy
                    .resources
                    .iter()
                    .filter(|(_, resource)| !resource.introspect_in.is_empty());
                read.map(|(id, _)| id.as_str()).collect()
            }
            Self::Calls => {
                let calling =
                    policy.resources.iter().filter(|(_, resource)| !resource.calls.is_empty());
                calling.map(|(id, _)| id.as_str()).collect()
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::{SourceFile, compile};

    #[test]
    fn interruptions_follow_from_the_region_file() {
        const REGION: &str = include_str!("../../../region-configs/eu-central.toml");
        const JWKS: &str = include_str!("../../../region-configs/clients/orders-gateway.jwks");
        let source = |text: &str| SourceFile { name: "x.toml".to_owned(), text: text.to_owned() };
        let read = |_: &str| Ok(JWKS.as_bytes().to_vec());
        let calling = "\n[[resource]]\nid = \"https://api.eu.example/ledger\"\n\
                       exchange_as = [\"orders-api\"]\n\
                       calls = [{ to = \"https://api.eu.example/vault\" }]\n\
                       [[resource]]\nid = \"https://api.eu.example/vault\"\n";
        let region = source(&format!("{REGION}{calling}"));
        let home =
            compile(&region, Some(&crate::config::tests::federation()), &read).unwrap().policy;
        let crossing = Interruption::BorderCrossings.affected(&home);
        assert_eq!(crossing, ["support-gateway-us"]);
        // The same policy at its stand-in permits none of this, except calls for its own tokens.
        let there = home.clone().served_by(&home);
        for interruption in Interruption::ALL {
            let is_call = interruption == Interruption::Calls;
            assert_eq!(!interruption.affected(&there).is_empty(), is_call, "{interruption:?}");
        }
    }
}
