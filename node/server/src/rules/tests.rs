//! Tests of the versions of rules on one node. Other nodes are their notes in the database.

use std::{collections::BTreeSet, fs, path::PathBuf};

use exequatur_core::time::{Moment, Ttl, UnixTime};
use exequatur_exchange::seal::{ReaderKey, Versions};
use exequatur_issuance::audit::{faulty::FaultyStore, open_log};
use exequatur_membership::RulesFile;
use exequatur_platform::{
    blocking::BlockingPool,
    clock::{Clock, testing::HandClock},
    entropy::SystemEntropy,
    telemetry::health::Health,
};
use exequatur_policy::rollout::{BUCKETS, StopLimits};
use exequatur_store::{LogId, Note, NoteStore as _, Store};
use exequatur_testkit::{
    keys::Key,
    region::{RegionFiles, write},
};
use tempfile::TempDir;
use tokio::{sync::Notify, task::JoinSet};

use super::{
    files::{FileChange, WatchedFile},
    nodes::SeenNotes,
    watch::state,
    *,
};

const FEDERATION: &str = include_str!("../../../../region-configs/federation.toml");
const REGION: &str = include_str!("../../../../region-configs/eu-central.toml");
const LIMITS: StopLimits = StopLimits { refusals: 100, errors: 10, delay_us: 1_000 };
/// The deadline of a condition that should hold soon.
const SOON: Duration = Duration::from_secs(60);

/// The region's files and database, which outlive a node.
struct Region {
    directory: TempDir,
    store: Arc<FaultyStore>,
    clock: Arc<HandClock>,
}

/// A running node of the region.
struct Node {
    control: RulesControl,
    health: Health,
    tasks: JoinSet<()>,
}

impl RuleVersions {
    /// Shows that these rules apply to all subjects.
    pub(crate) fn show_complete(&self, next: RegionPolicy) {
        self.show_share(next, BUCKETS);
    }

    /// Shows that these rules apply to a share of the subjects.
    pub(crate) fn show_share(&self, next: RegionPolicy, share: u16) {
        let next = Version::new(Arc::new(next));
        let rollout = Some(Rollout { share, ..complete(&self.installed.id, &next.id) });
        let revision = self.revision() + 1;
        self.show(View { next: Some(next), rollout, revision, agreed: true, ..View::default() });
    }

    /// Shows that these rules are only compared.
    pub(crate) fn show_compared(&self, next: RegionPolicy) {
        let next = Some(Version::new(Arc::new(next)));
        self.show(View { next, revision: self.revision() + 1, agreed: true, ..View::default() });
    }

    /// Adds a hundred subjects for which the next version takes 2 ms longer.
    fn add_slow_subjects(&self) {
        let (old, new) = (Duration::from_millis(1), Duration::from_millis(3));
        for subject in (0..100).map(RolloutSubject) {
            let compared = ComparedDecisions { subject, refusal: None, old, new };
            self.measurement().window.add(&LIMITS, &compared);
        }
    }

    /// Returns the differences between both versions in words.
    pub(crate) fn differences(&self) -> Vec<String> {
        let found = self.measurement().tally.comparison().differences;
        found.iter().map(|counted| counted.difference.to_string()).collect()
    }

    /// Shows that the node does not know which rules apply.
    pub(crate) fn show_unknown(&self) {
        let revision = self.revision() + 1;
        self.show(View { is_unknown: true, revision, ..View::default() });
    }

    /// Shows that rules apply to all subjects that the node lacks.
    pub(crate) fn show_missing(&self, next: &RegionPolicy) {
        let rollout = Some(complete(&self.installed.id, &RulesVersion::from_policy(next)));
        let revision = self.revision() + 1;
        self.show(View { rollout, revision, agreed: true, ..View::default() });
    }
}

impl Region {
    async fn new() -> Self {
        let directory = tempfile::tempdir().unwrap();
        write(directory.path(), &RegionFiles::example("eu-central"));
        Self { directory, store: FaultyStore::new().await, clock: Arc::default() }
    }

    /// Returns a region with a next version of its rules.
    async fn with_next() -> Self {
        let region = Self::new().await;
        region.write("region.next.toml", &next());
        region
    }

    fn path(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }

    fn write(&self, name: &str, text: &str) {
        fs::write(self.path(name), text).unwrap();
    }

    fn installed(&self) -> Arc<RegionPolicy> {
        self.policy("region.toml")
    }

    fn policy(&self, file: &str) -> Arc<RegionPolicy> {
        let read = WatchedFile::default().read(&self.path(file), FEDERATION);
        let FileChange::Now(Ok(policy)) = read else { panic!("the region file has errors") };
        Arc::new(*policy)
    }

    /// Creates the parts of a node, and its task.
    async fn prepare(&self, reports_drift: bool) -> (Node, RulesWatch) {
        let store = Arc::<FaultyStore>::clone(&self.store);
        self.prepare_with(store, Arc::<HandClock>::clone(&self.clock), reports_drift).await
    }

    async fn prepare_with(
        &self,
        store: Arc<dyn Store>,
        clock: Arc<dyn Clock>,
        reports_drift: bool,
    ) -> (Node, RulesWatch) {
        let versions = Arc::new(RuleVersions::new(self.installed()));
        let keys = Versions::only(ReaderKey::new(&[2; 32]));
        let entropy = Arc::new(SystemEntropy::default());
        let (audit, writer) = open_log(Arc::clone(&store), entropy, keys).await.unwrap();
        let mut tasks = JoinSet::new();
        tasks.spawn(async move { writer.run().await.unwrap() });
        let (health, changed) = (Health::new(), Arc::<Notify>::default());
        let watch = RulesWatch::new(WatchParts {
            versions: Arc::clone(&versions),
            file: RulesFile { path: self.path("region.toml"), reports_drift },
            federation: FEDERATION.to_owned(),
            store: Arc::clone(&store),
            audit,
            clock: Arc::clone(&clock),
            blocking: Arc::new(BlockingPool),
            condition: health.condition("rules"),
            changed: Arc::clone(&changed),
        });
        let control = RulesControl { versions, store, clock, changed };
        (Node { control, health, tasks }, watch)
    }

    async fn start(&self) -> Node {
        let (mut node, watch) = self.prepare(true).await;
        node.tasks.spawn(async move { match watch.run().await {} });
        let is_known = || node.assigned(0) != Err("rules_changing".to_owned());
        until("the state of the region", is_known).await;
        node
    }

    /// Saves the note of another node.
    async fn note_of_other(
        &self,
        installed: &RulesVersion,
        next: Option<&RulesVersion>,
        confirmed: u64,
    ) {
        let other = NodeRules {
            node: "other".to_owned(),
            installed: installed.clone(),
            next: next.cloned(),
            confirmed,
            lease: Ttl::from_seconds(5),
            at: self.clock.now(),
        };
        let name = NodeRules::name("other");
        let known = self.store.notes().await.unwrap();
        let known = known.iter().find(|note| note.name == name).map_or(0, |note| note.revision);
        let value = serde_json::to_vec(&other).unwrap();
        assert!(self.store.write_note(Note { name, revision: known + 1, value }).await.unwrap());
    }
}

impl Node {
    /// Returns the version for a bucket, or the id of the refusal.
    fn assigned(&self, bucket: u16) -> Result<RulesVersion, String> {
        let selected = self.control.versions.select(self.now(), |_| RolloutSubject(bucket.into()));
        let selected = selected.map_err(|refusal| refusal.as_str().to_owned())?;
        Ok(RulesVersion::from_policy(&selected.policy))
    }

    /// Returns the time of the boot clock.
    fn now(&self) -> Duration {
        self.control.clock.moment().boottime
    }

    fn versions(&self) -> (RulesVersion, RulesVersion) {
        let report = self.control.report(false);
        (report.installed, report.next.unwrap())
    }

    async fn roll_out(&self, version: &RulesVersion, share: u16) -> Result<(), String> {
        let done = self.control.roll_out(version.as_str(), share, LIMITS).await;
        done.map_err(|error| error.to_string())
    }

    /// Returns the reason in `/readyz`, and whether the node is ready.
    fn readiness(&self) -> (bool, String) {
        let readiness = self.health.readiness();
        let reason = readiness.conditions[0].reason.as_deref().unwrap_or_default().to_owned();
        (readiness.ready, reason)
    }
}

fn next() -> String {
    let next = REGION.replacen("years = 18", "years = 16", 1);
    assert_ne!(next, REGION);
    next
}

async fn until(what: &str, holds: impl Fn() -> bool) {
    let holding = async {
        while !holds() {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    let held = tokio::time::timeout(SOON, holding).await;
    assert!(held.is_ok(), "{what} did not come");
}

/// Lets a node look at the state until it assigns versions. A slow disk may need several times.
async fn poll_until_assigned(node: &Node, watch: &mut RulesWatch) {
    while node.assigned(0).is_err() {
        watch.poll().await;
    }
}

#[tokio::test]
async fn a_node_assigns_no_version_before_it_knows_the_state() {
    let region = Region::new().await;
    let (node, mut watch) = region.prepare(false).await;
    assert_eq!(node.assigned(0), Err("rules_changing".to_owned()));
    poll_until_assigned(&node, &mut watch).await;
    assert_eq!(node.assigned(0), Ok(RulesVersion::from_policy(&region.installed())));
}

#[tokio::test]
async fn a_version_reaches_its_share_and_a_revert_leaves_no_trace() {
    let region = Region::with_next().await;
    let node = region.start().await;
    let (installed, next) = node.versions();
    assert_eq!(node.assigned(0), Ok(installed.clone()), "a version that is compared has no effect");
    node.roll_out(&next, 500).await.unwrap();
    let assigned = |node: &Node| [0, 499, 500, BUCKETS - 1].map(|bucket| node.assigned(bucket));
    let (new, old) = (Ok(next.clone()), Ok(installed.clone()));
    assert_eq!(assigned(&node), [new.clone(), new.clone(), old.clone(), old.clone()]);
    // A node that restarts in the middle continues.
    drop(node);
    let node = region.start().await;
    assert_eq!(assigned(&node), [new.clone(), new.clone(), old.clone(), old.clone()]);
    node.roll_out(&next, BUCKETS).await.unwrap();
    assert_eq!(node.assigned(BUCKETS - 1), new);
    let selected = node.control.versions.select(node.now(), |_| RolloutSubject(0)).ok().unwrap();
    node.control.revert(Some("too strict".to_owned())).await.unwrap();
    let checked = node.control.versions.check(&selected, node.now());
    let checked = checked.map_err(|refusal| refusal.as_str());
    assert_eq!(checked, Err("rules_changing"), "a token in progress is not sent");
    assert_eq!(assigned(&node), [old.clone(), old.clone(), old.clone(), old]);
    let rollout = node.control.report(false).rollout.unwrap();
    assert_eq!(rollout.withdrawn.as_deref(), Some("too strict"));
    assert!(node.control.revert(None).await.is_err());
}

#[tokio::test]
async fn every_node_confirms_a_change_before_it_applies() {
    let region = Region::with_next().await;
    region.store.share();
    let node = region.start().await;
    let (installed, next) = node.versions();
    region.note_of_other(&installed, None, 0).await;
    until("the other node", || node.control.report(false).nodes.len() == 2).await;
    let refused = node.roll_out(&next, 500).await.unwrap_err();
    assert!(refused.contains("these nodes have other files: other"), "{refused}");

    region.note_of_other(&installed, Some(&next), 0).await;
    let has_next = |known: &NodeRules| known.next.is_some();
    until("its version", || node.control.report(false).nodes.iter().all(has_next)).await;
    let confirmed = async {
        let is_changing = || node.assigned(0) == Err("rules_changing".to_owned());
        until("the change", is_changing).await;
        assert_eq!(node.assigned(500), Ok(installed.clone()), "others are not affected");
        region.note_of_other(&installed, Some(&next), 1).await;
    };
    let (done, ()) = tokio::join!(node.roll_out(&next, 500), confirmed);
    assert_eq!((done, node.assigned(0)), (Ok(()), Ok(next)));

    // A node that is silent for long enough issues nothing, and does not delay others.
    let silent = async {
        until("the change", || node.assigned(0).is_err()).await;
        region.clock.pass(Duration::from_secs(9));
    };
    let (done, ()) = tokio::join!(node.control.revert(None), silent);
    done.unwrap();
    // The time has also ended this node's own lease, which it renews when it looks again.
    until("the old version", || node.assigned(0) == Ok(installed.clone())).await;
}

#[tokio::test]
async fn a_roll_out_that_is_reverted_in_the_meantime_fails() {
    let region = Region::with_next().await;
    region.store.share();
    let node = region.start().await;
    let (installed, next) = node.versions();
    region.note_of_other(&installed, Some(&next), 0).await;
    until("the other node", || node.control.report(false).nodes.len() == 2).await;
    let confirmed = async {
        until("the revert", || node.control.versions.revision() == 2).await;
        region.note_of_other(&installed, Some(&next), 9).await;
    };
    let reverted = async {
        until("the change", || node.assigned(0).is_err()).await;
        node.control.revert(Some("too strict".to_owned())).await
    };
    let (done, reverted, ()) = tokio::join!(node.roll_out(&next, 500), reverted, confirmed);
    reverted.unwrap();
    assert!(done.unwrap_err().ends_with("withdrawn in the meantime: too strict"));
}

#[tokio::test]
async fn a_revert_that_coincides_with_another_change_is_repeated() {
    let region = Region::with_next().await;
    let node = region.start().await;
    let (installed, next) = node.versions();
    // The other change raises the share, or withdraws the version too.
    for (share, withdrawn) in [(BUCKETS, None), (0, Some("too strict".to_owned()))] {
        node.roll_out(&next, 500).await.unwrap();
        let rollout = node.control.report(false).rollout.unwrap();
        let other = rollout.to_share(share, true, withdrawn);
        region.store.note_earlier(state(Some(&other), node.control.versions.revision() + 1));
        node.control.revert(None).await.unwrap();
        assert_eq!(node.assigned(0), Ok(installed.clone()));
        until("the end", || node.control.report(false).rollout.unwrap().is_over).await;
    }
}

#[tokio::test]
async fn a_node_without_the_database_stops_before_others_continue_without_it() {
    let region = Region::with_next().await;
    region.store.share();
    let (node, mut watch) = region.prepare(false).await;
    poll_until_assigned(&node, &mut watch).await;
    // Other nodes also wait no longer for a machine that is suspended.
    for stop in [HandClock::pass, HandClock::sleep] {
        let selected =
            node.control.versions.select(node.now(), |_| RolloutSubject(0)).ok().unwrap();
        stop(&region.clock, Duration::from_secs(6));
        assert_eq!(node.assigned(0), Err("rules_changing".to_owned()));
        let checked = node.control.versions.check(&selected, node.now());
        assert!(checked.is_err(), "a token in progress is not sent");
        poll_until_assigned(&node, &mut watch).await;
    }
}

/// Returns the state of a roll-out to all subjects.
fn complete(base: &RulesVersion, version: &RulesVersion) -> Rollout {
    Rollout {
        base: base.clone(),
        version: version.clone(),
        share: BUCKETS,
        changing: (0, BUCKETS),
        limits: LIMITS,
        withdrawn: None,
        is_over: false,
    }
}

#[tokio::test]
async fn starting_node_applies_state_read_after_registering() {
    let region = Region::with_next().await;
    region.store.share();
    let (node, mut watch) = region.prepare(false).await;
    let installed = RulesVersion::from_policy(&region.installed());
    region.write("other.toml", &next());
    let next = RulesVersion::from_policy(&region.policy("other.toml"));
    // The other nodes do not know this one yet, so the change is complete at once.
    region.store.note_earlier(state(Some(&complete(&installed, &next)), 1));
    poll_until_assigned(&node, &mut watch).await;
    assert_eq!(node.assigned(0), Ok(next));
}

/// Three nodes read the state at different moments, restart, and change the share of the new
/// version. The wall clock of one is ten seconds behind.
#[tokio::test]
async fn no_subject_gets_two_versions_at_a_time() {
    let mut given = BTreeSet::new();
    for seed in 0..6_u64 {
        let mut random = seed;
        let mut draw = |below: u64| {
            random = random.wrapping_mul(6_364_136_223_846_793_005);
            random = random.wrapping_add(1_442_695_040_889);
            usize::try_from((random >> 33) % below).unwrap()
        };
        let region = Region::with_next().await;
        let machines = [(1, 0), (2, 0), (3, 10)].map(|(log, behind)| {
            let clock = Arc::new(HandClock::default());
            clock.set_back(Duration::from_secs(behind));
            (region.store.for_node(LogId(log)), clock)
        });
        let start = |at: usize| {
            let (store, clock) = &machines[at];
            let clock = Arc::<HandClock>::clone(clock);
            region.prepare_with(Arc::<FaultyStore>::clone(store), clock, false)
        };
        let mut nodes = [start(0).await, start(1).await, start(2).await];
        for step in 0..150 {
            let at = draw(3);
            let (node, watch) = &mut nodes[at];
            match draw(30) {
                0 => nodes[at] = start(at).await,
                1..=4 => {
                    let time = Duration::from_secs([1, 3, 6, 9][draw(4)]);
                    machines.iter().for_each(|(_, clock)| clock.pass(time));
                }
                // The rules refuse some of these changes.
                5 => drop(node.control.withdraw(None).await),
                6 => {
                    let next = node.control.report(false).next;
                    let next = next.as_ref().map_or("", RulesVersion::as_str);
                    let share = [500, 5_000, BUCKETS][draw(3)];
                    drop(node.control.set_share(next, share, LIMITS).await);
                }
                _ => watch.poll().await,
            }
            for bucket in [0, 499, 500, 4_999, BUCKETS - 1] {
                let found = nodes.iter().filter_map(|(node, _)| node.assigned(bucket).ok());
                let found: BTreeSet<RulesVersion> = found.collect();
                assert!(found.len() <= 1, "seed {seed}, step {step}, bucket {bucket}: {found:?}");
                given.extend(found);
            }
        }
    }
    assert_eq!(given.len(), 2, "each version applied at some time");
}

#[tokio::test]
async fn a_node_that_compares_other_versions_withdraws_nothing() {
    let region = Region::new().await;
    region.store.share();
    region.write("region.toml", &next());
    region.write("region.next.toml", REGION);
    let (node, mut watch) = region.prepare(false).await;
    watch.poll().await;
    let (new, old) = node.versions();
    region.note_of_other(&old, Some(&new), 1).await;
    let rollout = complete(&old, &new);
    assert!(region.store.write_note(state(Some(&rollout), 1)).await.unwrap());
    watch.poll().await;
    node.control.versions.add_slow_subjects();
    watch.poll().await;
    assert_eq!(node.control.report(false).rollout, Some(rollout));
}

#[tokio::test]
async fn only_one_of_two_versions_is_rolled_out() {
    let region = Region::with_next().await;
    let node = region.start().await;
    let (installed, next) = node.versions();
    let unknown = node.roll_out(&installed, 500).await.unwrap_err();
    assert!(unknown.contains("no next version"), "{unknown}");
    let at_once = tokio::join!(node.roll_out(&next, 500), node.roll_out(&next, 700));
    let share = node.control.report(false).rollout.unwrap().share;
    match at_once {
        (Ok(()), Ok(())) => assert!([500, 700].contains(&share)),
        (Ok(()), Err(_)) => assert_eq!(share, 500),
        (Err(_), Ok(())) => assert_eq!(share, 700),
        (Err(one), Err(other)) => panic!("{one}; {other}"),
    }
    let other = REGION.replacen("years = 18", "years = 21", 1);
    region.write("region.next.toml", &other);
    region.clock.pass(Duration::from_secs(3));
    let has_other = || node.control.report(false).next.is_some_and(|found| found != next);
    until("the other version", has_other).await;
    let (_, other) = node.versions();
    let refused = node.roll_out(&other, 500).await.unwrap_err();
    assert!(refused.contains("is being rolled out"), "{refused}");
}

#[tokio::test]
async fn a_node_that_lacks_the_version_refuses_its_subjects() {
    let region = Region::with_next().await;
    let node = region.start().await;
    let (installed, next) = node.versions();
    node.roll_out(&next, 500).await.unwrap();
    fs::remove_file(region.path("region.next.toml")).unwrap();
    region.clock.pass(Duration::from_secs(3));
    until("a refusal", || node.assigned(0) == Err("rules_missing".to_owned())).await;
    assert_eq!(node.assigned(500), Ok(installed));
    until("the reason", || !node.readiness().0).await;
    assert!(node.readiness().1.contains(next.as_str()), "{:?}", node.readiness());
}

#[tokio::test]
async fn a_version_that_exceeds_a_limit_is_withdrawn_and_recorded() {
    let region = Region::with_next().await;
    let node = region.start().await;
    let (installed, next) = node.versions();
    node.roll_out(&next, BUCKETS).await.unwrap();
    node.control.versions.add_slow_subjects();
    until("the installed version", || node.assigned(0) == Ok(installed.clone())).await;
    let rollout = node.control.report(false).rollout.unwrap();
    assert!(rollout.withdrawn.unwrap().contains("2000 µs longer"));
    until("a record", || region.store.appends() > 0).await;
}

#[tokio::test]
async fn an_installed_version_ends_its_roll_out() {
    let region = Region::with_next().await;
    let node = region.start().await;
    let (_, next) = node.versions();
    node.roll_out(&next, BUCKETS).await.unwrap();
    drop(node);
    region.write("region.toml", &self::next());
    let node = region.start().await;
    until("the end", || node.control.report(false).rollout.is_none()).await;
    assert_eq!(node.assigned(0), Ok(next));
    assert_eq!(node.control.report(false).next, None, "it is not compared with itself");
}

#[tokio::test]
async fn a_third_version_on_every_node_ends_a_roll_out() {
    let region = Region::with_next().await;
    let node = region.start().await;
    let (_, next) = node.versions();
    node.roll_out(&next, 500).await.unwrap();
    drop(node);
    region.write("region.toml", &REGION.replacen("years = 18", "years = 21", 1));
    fs::remove_file(region.path("region.next.toml")).unwrap();
    let third = RulesVersion::from_policy(&region.installed());
    let node = region.start().await;
    until("the installed version", || node.assigned(0) == Ok(third.clone())).await;
}

#[tokio::test]
async fn revert_ends_when_all_nodes_run_the_old_version() {
    let region = Region::with_next().await;
    region.store.share();
    let node = region.start().await;
    let (installed, next) = node.versions();
    node.roll_out(&next, BUCKETS).await.unwrap();
    region.note_of_other(&next, None, 99).await;
    until("the other node", || node.control.report(false).nodes.len() == 2).await;
    assert!(!node.control.versions.are_installed_everywhere());
    node.control.revert(None).await.unwrap();
    assert_eq!(node.assigned(0), Ok(installed.clone()));
    let refused = node.roll_out(&next, 500).await.unwrap_err();
    assert!(refused.contains("was withdrawn, but some nodes"), "{refused}");
    region.note_of_other(&installed, None, 99).await;
    until("the end", || node.control.report(false).rollout.unwrap().is_over).await;
    until("one version", || node.control.versions.are_installed_everywhere()).await;
}

#[tokio::test]
async fn files_that_cannot_be_used_are_reported_and_change_nothing() {
    let region = Region::new().await;
    let node = region.start().await;
    until("the condition", || node.readiness() == (true, String::new())).await;
    let installed = node.assigned(0).unwrap();
    for (name, text, reason) in [
        ("region.next.toml", "[region".to_owned(), "region.next.toml` has errors"),
        ("region.next.toml", "#".repeat(1024 * 1024 + 1), "region.next.toml` cannot be read"),
        ("region.next.toml", REGION.replace("\"gateway\"", "\"mail\""), "restart the node"),
        ("region.next.toml", REGION.to_owned(), ""),
        ("region.toml", next(), "but the node applies"),
        ("region.toml", REGION.to_owned(), ""),
        // One fault does not hide the other.
        ("region.next.toml", "[region".to_owned(), "region.next.toml` has errors"),
        ("region.toml", next(), "but the node applies"),
    ] {
        region.write(name, &text);
        region.clock.pass(Duration::from_secs(3));
        node.control.changed.notify_one();
        let is_reported = || {
            let (ready, found) = node.readiness();
            ready && if reason.is_empty() { found.is_empty() } else { found.contains(reason) }
        };
        until(reason, is_reported).await;
        assert_eq!(node.assigned(0), Ok(installed.clone()));
    }
}

#[tokio::test]
async fn new_keys_of_a_client_end_no_roll_out() {
    let region = Region::with_next().await;
    let node = region.start().await;
    let (_, next) = node.versions();
    node.roll_out(&next, 500).await.unwrap();
    region.write("clients/orders-api.jwks", &Key::named("another").jwks());
    region.clock.pass(Duration::from_secs(3));
    node.control.changed.notify_one();
    until("the changed file", || node.readiness().1.contains("a client's file")).await;
    assert_eq!(node.assigned(0), Ok(next));
    let versions = node.versions();
    drop(node);
    assert_eq!(region.start().await.versions(), versions);
}

#[tokio::test]
async fn a_changed_file_of_a_condition_is_another_version() {
    let region = Region::new().await;
    let condition = "[[condition]]\nid = \"night\"\nfile = \"night.cedar\"\n";
    region.write("region.next.toml", &format!("{REGION}\n{condition}"));
    let node = region.start().await;
    let mut known = BTreeSet::new();
    for (text, fault) in [
        (None, "night.cedar"),
        (Some("forbid (principal, action, resource) when { context.time.hour > 20 };"), ""),
        (Some("forbid (principal, action, resource) when {"), "night.cedar"),
        (Some("forbid (principal, action, resource) when { context.time.hour > 22 };"), ""),
    ] {
        if let Some(text) = text {
            region.write("night.cedar", text);
        }
        region.clock.pass(Duration::from_secs(3));
        node.control.changed.notify_one();
        until("the file", || match node.control.report(false) {
            RulesReport { next: Some(next), .. } => fault.is_empty() && !known.contains(&next),
            RulesReport { next_fault, .. } => {
                !fault.is_empty() && next_fault.is_some_and(|found| found.contains(fault))
            }
        })
        .await;
        known.extend(node.control.report(false).next);
        assert_eq!(node.assigned(0), Ok(RulesVersion::from_policy(&region.installed())));
    }
    assert_eq!(known.len(), 2);
}

#[test]
fn a_silent_node_delays_a_change_only_for_a_while() {
    let note = |revision, at| {
        let node = NodeRules {
            node: "1".to_owned(),
            installed: serde_json::from_str("\"0123456789abcdef\"").unwrap(),
            next: None,
            confirmed: 4,
            lease: Ttl::from_seconds(5),
            at: UnixTime::from_seconds(at),
        };
        let value = serde_json::to_vec(&node).unwrap();
        [Note { name: NodeRules::name("1"), revision, value }]
    };
    let at = |seconds| Moment {
        boottime: Duration::from_secs(seconds),
        wall: Duration::from_secs(1_000 + seconds),
    };
    let mut seen = SeenNotes::default();
    // The wall clock of the other node is two minutes behind, which changes nothing.
    for (revision, now, nodes, agreed) in
        [(1, 0, 1, false), (1, 8, 1, false), (1, 9, 1, true), (2, 10, 1, false), (2, 161, 0, true)]
    {
        let (found, is_agreed) = seen.read(&note(revision, 880), 5, at(now));
        assert_eq!((found.len(), is_agreed), (nodes, agreed), "{revision} at {now}");
    }
    assert!(seen.read(&note(3, 880), 4, at(162)).1, "it has confirmed this state");
    // A node that left long before this one started has no part in a change, unless it returns.
    let mut seen = SeenNotes::default();
    assert!(seen.read(&note(1, 700), 5, at(0)).1);
    assert!(!seen.read(&note(2, 701), 5, at(1)).1);
}
