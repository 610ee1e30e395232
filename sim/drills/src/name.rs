//! The drills: the fault, the hypothesis and the duration of each.

use std::time::Duration;

use clap::ValueEnum;

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Name {
    /// The leader's machine loses power, several times.
    LeaderLoss,
    /// A region of three machines loses all of them, or its database, several times. No operator
    /// acts, and services and clients with other people's libraries must work again.
    RegionLoss,
    /// An evacuated region gets 20 applies while its stand-in serves an API.
    EvacuatedApply,
    /// A region with automatic failover goes through updates, applies, and losses of the leader and
    /// of its database's primary.
    Routine,
    /// A region loses its three machines and its database, with and without its HSM. It is recovered
    /// from an old backup, by the commands of the documentation.
    RegionRecovery,
    /// Spring and Go services serve users while their region is lost, a user is revoked, they are
    /// restarted, and the region returns.
    Services,
    /// All regions but one are lost permanently, and the last one is recovered.
    QuorumLoss,
    /// The network is partitioned: one region alone, one direction of a link, and the link between
    /// two regions.
    NetworkSplit,
    /// A region's node is started with an old copy of its directory.
    BackupRestore,
    /// A region is disconnected, and its users try the other regions.
    Residency,
    /// A region's audit log is rolled back, and a record is modified.
    AuditTamper,
    /// The PostgreSQL primary of a region with three machines crashes, and a standby that is 5 s
    /// behind takes over.
    DatabaseFailover,
    /// A region's HSM is unavailable for a while.
    HsmLoss,
    /// A token is forged with a region's signing key, which is then revoked.
    KeyCompromise,
    /// The global identity provider is unavailable, and returns with a new key.
    IdpOutage,
    /// A region is taken out of service, and returns.
    Evacuation,
    /// A region is evacuated and lost, and another region serves its users.
    StandIn,
    /// One of five regions is lost, and one command moves its clients to its stand-in.
    Failover,
    /// A region's clock is five minutes fast, and then five minutes slow.
    Clock,
    /// Every node is restarted, one after the other, with the new build if `--from` names an old
    /// one.
    RollingUpgrade,
}

/// The duration of a drill.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Pace {
    /// The usual duration: a few minutes, except for the runs of `region-loss`.
    Usual,
    /// The long form for a release.
    Full,
    /// Faults last for this time.
    Lasts(Duration),
}

impl Pace {
    /// Returns the duration of a fault. `usual` and `full` are in seconds.
    pub(super) const fn loss(self, usual: u64, full: u64) -> Duration {
        match self {
            Self::Usual => Duration::from_secs(usual),
            Self::Full => Duration::from_secs(full),
            Self::Lasts(time) => time,
        }
    }
}

impl Name {
    /// Returns the name on the command line.
    pub(super) fn text(self) -> String {
        self.to_possible_value().map(|value| value.get_name().to_owned()).unwrap_or_default()
    }

    /// Returns whether the drill [watches an API](super::api).
    pub(super) const fn watches_api(self) -> bool {
        matches!(
            self,
            Self::RegionLoss
                | Self::EvacuatedApply
                | Self::Routine
                | Self::RegionRecovery
                | Self::Services
        )
    }

    /// Returns the number of regions.
    pub(super) const fn regions(self) -> usize {
        match self {
            Self::DatabaseFailover => 1,
            Self::Failover => 5,
            Self::LeaderLoss
            | Self::RegionLoss
            | Self::EvacuatedApply
            | Self::Routine
            | Self::RegionRecovery
            | Self::Services
            | Self::QuorumLoss
            | Self::NetworkSplit
            | Self::BackupRestore
            | Self::Residency
            | Self::AuditTamper
            | Self::HsmLoss
            | Self::KeyCompromise
            | Self::IdpOutage
            | Self::Evacuation
            | Self::StandIn
            | Self::Clock
            | Self::RollingUpgrade => 3,
        }
    }

    /// Returns the hypothesis that the drill tests.
    pub(super) const fn hypothesis(self) -> &'static str {
        match self {
            Self::LeaderLoss => {
                "Another region becomes leader within the failover bound, and no acknowledged revocation is lost."
            }
            Self::RegionLoss => {
                "After the loss of a region's machines or of its database, services with stock libraries accept new \
                 tokens within 25 s, or 55 s if they pause between fetches, without a command. No valid token is \
                 called inactive, no request fails at the return, and none reaches a stand-in that does not serve."
            }
            Self::EvacuatedApply => {
                "No call of an API fails while the evacuated region's rules change, and its stand-in follows each \
                 change."
            }
            Self::Routine => {
                "Updates, applies, the loss of a leader and a failover of the database of 5 s evacuate no region."
            }
            Self::RegionRecovery => {
                "A destroyed region is recovered from a backup that is two revisions old, with at most 4 commands \
                 if its HSM survives and 7 if not. No call of an API fails after the switch to the stand-in, users \
                 keep their `sub`, nothing that was withdrawn returns, and old audit bundles verify."
            }
            Self::Services => {
                "Spring and Go services go on while a stand-in serves their region, by introspection and with the \
                 libraries. Apart from the switches no valid request fails, a revoked user stays out, and no \
                 failover key is published before the loss."
            }
            Self::QuorumLoss => {
                "Without a majority no revocation is acknowledged. After `recover`, with all others declared \
                 lost, the last region continues with every revocation that it knew."
            }
            Self::NetworkSplit => {
                "During every partition, no region accepts a revoked token after the time limit."
            }
            Self::BackupRestore => {
                "A node does not start from an old copy of its directory, and continues with the current one."
            }
            Self::Residency => {
                "While a region is disconnected, the others refuse its users and store no data about them."
            }
            Self::AuditTamper => {
                "A region that lost audit records issues no tokens, and `audit verify` names a modified record."
            }
            Self::DatabaseFailover => {
                "A failover of the database to a standby that is behind loses no audit record and no revocation. \
                 Every machine issues tokens again within 10 s, without an operator."
            }
            Self::HsmLoss => {
                "Without its HSM a region issues no tokens, but still introspects and revokes. It creates no key."
            }
            Self::KeyCompromise => {
                "A forged token is refused, and an alert names its key within a minute. Every region refuses tokens \
                 that the revoked key signed, and clients get new tokens without delay."
            }
            Self::IdpOutage => {
                "Regions continue with the provider keys that they know, and fetch the new one."
            }
            Self::Evacuation => {
                "An evacuated region only introspects and revokes tokens, and the other regions are not affected."
            }
            Self::StandIn => {
                "The stand-in serves the users of a lost region with unchanged `sub` values. Their own region serves \
                 them again when it is back."
            }
            Self::Failover => {
                "One command moves the clients of a lost region to its stand-in, and one returns them."
            }
            Self::Clock => {
                "A region with a wrong clock issues no tokens, and no revoked token becomes active again."
            }
            Self::RollingUpgrade => {
                "While a region's node is replaced, the others continue, and no client waits for a new leader."
            }
        }
    }
}
