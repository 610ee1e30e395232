//! When each transmitter of security events was last heard. A stream that has stopped causes no
//! error, so this time is all that shows it.

use std::{collections::BTreeMap, sync::Mutex};

use exequatur_core::time::UnixTime;
use exequatur_exchange::signals::{Stream, all_streams};
use exequatur_operator::manage::TransmitterOverview;
use exequatur_platform::sync::lock;
use exequatur_policy::region_policy::RegionPolicy;

/// The last contact of each transmitter with a machine of this region.
#[derive(Debug, Default)]
pub(crate) struct TransmitterContacts(Mutex<BTreeMap<String, UnixTime>>);

impl TransmitterContacts {
    /// Notes a token that a transmitter has signed for the region of `policy`.
    pub(crate) fn note(&self, policy: &RegionPolicy, stream: Stream<'_>, now: UnixTime) {
        self.extend([(name(policy, stream), now)]);
    }

    /// Adds contacts, unless later ones are known.
    pub(crate) fn extend(&self, contacts: impl IntoIterator<Item = (String, UnixTime)>) {
        let mut known = lock(&self.0);
        for (name, at) in contacts {
            known.entry(name).and_modify(|last| *last = at.max(*last)).or_insert(at);
        }
    }

    pub(crate) fn all(&self) -> BTreeMap<String, UnixTime> {
        lock(&self.0).clone()
    }

    /// Returns the transmitters of a region.
    pub(crate) fn overview(&self, policy: &RegionPolicy) -> Vec<TransmitterOverview> {
        let known = lock(&self.0);
        let describe = |stream: Stream<'_>| TransmitterOverview {
            upstream: stream.upstream.name.clone(),
            issuer: stream.transmitter.issuer.clone(),
            last_heard: known.get(&name(policy, stream)).copied(),
        };
        all_streams(policy).map(describe).collect()
    }
}

fn name(policy: &RegionPolicy, stream: Stream<'_>) -> String {
    format!("{} {} {}", policy.region, stream.upstream.name, stream.transmitter.issuer)
}
