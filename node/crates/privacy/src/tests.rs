//! Tests with a real database and writer. The tests of the program have archives and several regions.

mod erasures;
mod search;

use std::collections::BTreeMap;

use exequatur_admin_api::{AdminError, Intent, RecordedAction, Recorder};
use exequatur_audit::{
    Action, AuditRecord, AuthorizedToken, Event, Guest, LegalHold, PersonName, PersonRole,
    PersonalActor, PersonalData, Retained, SubjectPage, SubjectQuery,
};
use exequatur_core::{region::RegionId, time::Ttl};
use exequatur_evidence::retention::set_hold;
use exequatur_exchange::seal::{ReaderKey, Versions};
use exequatur_issuance::audit::{
    PersonalReadError, faulty::FaultyStore, open_log, read_personal_parts,
};
use exequatur_platform::{entropy::SystemEntropy, seams::Seams};
use exequatur_policy::{config::OnLoss, operator::Operator};
use exequatur_store::{DatabaseLogs, format::write_entries, read_records};
use tokio::task::JoinSet;

use super::*;

const DAY: Ttl = Ttl::from_seconds(86_400);
const ISSUER: &str = "https://login.example";

const fn at(seconds: u64) -> UnixTime {
    UnixTime::from_seconds(seconds)
}

struct Lab(
    Custodian,
    Arc<FaultyStore>,
    #[expect(dead_code, reason = "it ends the writer")] JoinSet<()>,
);

impl Lab {
    /// Returns a log of two tiles and a bit. Record `n` is from the second `n`, and of the user `n % 100`.
    async fn new() -> Self {
        let database = FaultyStore::new().await;
        let store = Arc::clone(&database) as Arc<dyn Store>;
        let seams = Seams::system();
        let keys = Versions::only(ReaderKey::new(&[2; 32]));
        let (audit, writer) =
            open_log(Arc::clone(&store), seams.entropy, keys.clone()).await.unwrap();
        let mut tasks = JoinSet::new();
        tasks.spawn(async move { writer.run().await.unwrap() });
        for n in 0..520 {
            audit.record_only(&token(n)).await.unwrap();
        }
        let streams = Vec::new();
        let archives = Vec::new();
        let on_loss = OnLoss::Continue;
        let settings = Audit {
            keep: DAY,
            requests: DAY,
            changes: DAY,
            minimum: None,
            heartbeat: None,
            on_loss,
            streams,
            archives,
            guests: BTreeMap::new(),
        };
        let persons = PersonalReader::new(keys);
        let past = Some(at(600).plus(DAY));
        assert_eq!(store.retention().pack(at(9_000)).await, Ok(2));
        let custodian = Custodian { store, audit, clock: seams.clock, persons, settings, past };
        Self(custodian, database, tasks)
    }

    fn recorder(&self) -> Recorder {
        let Custodian { audit, clock, .. } = &self.0;
        Recorder::new(audit.clone(), Arc::clone(clock), Arc::new(SystemEntropy::default()), None)
    }

    /// Returns the proof that an operator's action has begun.
    async fn action(&self) -> RecordedAction {
        let keep = |action| std::future::ready(Ok(action));
        self.recorder()
            .act(&Operator::node("ops"), Intent::new(Action::Hold, None), keep)
            .await
            .unwrap()
    }

    async fn serve(&self, name: PersonName, erases: bool) -> Result<SubjectPage, RetentionError> {
        let mut all = SubjectPage::default();
        let mut query = SubjectQuery { erases, ..SubjectQuery::default() };
        loop {
            all.extend(self.0.serve_subject(&self.action().await, &name, &query).await?);
            query.after = all.next;
            if all.next.is_none() {
                return Ok(all);
            }
        }
    }

    /// Returns the records after those of [`Lab::new`].
    async fn later_records(&self) -> String {
        let store = self.0.store.as_ref();
        let records = read_records(&DatabaseLogs(store), store.log(), 520..600).await.unwrap();
        records
            .iter()
            .map(|stored| String::from_utf8_lossy(&stored.sealed.record).into_owned())
            .collect()
    }
}

/// User 7 acts for user 8, and user 9 is a guest.
fn token(n: u64) -> AuditRecord {
    let text = |text: &str| text.to_owned();
    let token = AuthorizedToken {
        token_id: n.to_string(),
        home: None,
        client: if n < 100 { "first" } else { "later" }.into(),
        resource: text("orders"),
        form: None,
        scope: String::new(),
        kid: None,
        signing_input_sha256: String::new(),
        parent_sha256: None,
        parent_token_id: None,
        txn: None,
        actor_sha256: None,
        refreshed: false,
        provider: None,
        tenant: None,
        service: false,
        border: None,
        claims: vec![text("roles")],
        rules: Vec::new(),
        expires: at(n),
        stale: false,
        policy_sha256: String::new(),
    };
    let home = RegionId::new("us").unwrap();
    let personal = PersonalData {
        issuer: text(ISSUER),
        subject: format!("user-{}", n % 100),
        regional_subject: format!("pseudonym-{}", n % 100),
        actor: (n == 8).then(|| PersonalActor { issuer: text(ISSUER), subject: text("user-7") }),
        guest: (n == 9).then(|| Guest { home, subject: text("visitor"), actor: None }),
        // This token derives from an early login.
        began: (n == 650).then(|| at(50)),
    };
    AuditRecord::new(at(n), None, Event::TokenAuthorized(token.into()))
        .with_personal(Some(personal))
}

fn hold(from: u64, to: u64, client: Option<&str>) -> LegalHold {
    LegalHold { from: at(from), to: Some(at(to)), client: client.map(str::to_owned) }
}

#[tokio::test]
async fn a_hold_and_the_minimum_period_win_over_an_erasure() {
    let mut lab = Lab::new().await;
    lab.0.settings.minimum = Some(Ttl::from_seconds(DAY.seconds() + 150));
    set_hold(&lab.action().await, lab.0.store.as_ref(), "case", Some(hold(100, 199, None)))
        .await
        .unwrap();
    let name = PersonName::at_provider(ISSUER, "user-7");
    let found = lab.serve(name, false).await.unwrap().records;
    let actor = found.iter().find(|record| record.role == PersonRole::Actor).unwrap();
    assert!(
        found.len() == 7
            && actor.seq == 8
            && actor.regional_subject.is_none()
            && actor.claims.is_empty()
    );
    let erased = lab.serve(name, true).await.unwrap();
    let counts = erased.erased.clone().unwrap();
    assert_eq!((counts.records, counts.kept_by_hold, counts.kept_by_minimum), (5, 1, 1));
    assert_eq!(counts.as_actor, 1);
    assert_eq!(Vec::from_iter(counts.services), ["orders"]);
    // Nothing leads to an erased record.
    let rest = SubjectPage { erased: None, ..erased };
    assert_eq!(serde_json::json!(rest), serde_json::json!(SubjectPage::default()));
    let left = lab.serve(name, false).await.unwrap();
    let why = |page: SubjectPage| {
        Vec::from_iter(
            page.records.into_iter().map(|stored| (stored.seq, stored.retained.unwrap())),
        )
    };
    let minimum = (507, Retained::Minimum(at(657).plus(DAY)));
    assert_eq!(
        why(left.clone()),
        [(107, Retained::Hold(Some("case".to_owned()))), minimum.clone()]
    );
    assert_eq!(why(left.for_home()), [(107, Retained::Hold(None)), minimum]);
    let custodian = &lab.0;
    let query = SubjectQuery { erases: true, ..SubjectQuery::default() };
    let erase = |action| async move {
        custodian.serve_subject(&action, &name, &query).await.map_err(AdminError::local)
    };
    let intent = Intent::new(Action::EraseSubject, None);
    lab.recorder().act(&Operator::node("ops"), intent, erase).await.unwrap();
    let recorded = lab.later_records().await;
    assert!(recorded.contains(r#""action":"erase_subject""#), "{recorded}");
    assert!(!recorded.contains(r#""action":"erase_subject","target":""#), "{recorded}");
    assert!(!recorded.contains("user-") && !recorded.contains("pseudonym-"), "{recorded}");
}

#[tokio::test]
async fn a_region_finds_only_its_own_guests() {
    let lab = Lab::new().await;
    for (home, pseudonym, records) in
        [("us", "visitor", 1), ("ap", "visitor", 0), ("us", "user-9", 0)]
    {
        let name = PersonName::of_guest(&RegionId::new(home).unwrap(), pseudonym);
        assert_eq!(
            lab.serve(name, false).await.unwrap().records.len(),
            records,
            "{home} {pseudonym}"
        );
    }
}

#[tokio::test]
async fn home_learns_the_name_of_a_guest_at_a_service_only_for_a_copy_of_the_data() {
    let lab = Lab::new().await;
    let name = PersonName::of_guest(&RegionId::new("us").unwrap(), "visitor");
    for erases in [false, true] {
        let told = serde_json::json!(lab.serve(name, erases).await.unwrap().for_home()).to_string();
        assert_eq!(told.contains("pseudonym-9"), !erases, "{told}");
    }
}

#[tokio::test]
async fn a_personal_part_in_another_record_is_neither_reported_nor_shown() {
    let lab = Lab::new().await;
    let store = lab.0.store.as_ref();
    let page = store.audit_page_of(store.log(), 513, 2).await.unwrap();
    // With its salt, the part can be decrypted in the other record.
    let mut moved = page[1].sealed.clone();
    moved.salt = page[0].sealed.salt;
    let entries = write_entries(&[&moved]).unwrap();
    let entries: String = entries.iter().map(|byte| format!("{byte:02x}")).collect();
    let statement = format!(
        "UPDATE audit_segment SET entries = x'{entries}', \
         personal = (SELECT personal FROM audit_segment WHERE first_seq = 513) WHERE first_seq = 514"
    );
    lab.1.execute(&statement).await;

    let found = lab.serve(PersonName::at_provider(ISSUER, "user-13"), false).await.unwrap();
    let mut numbers: Vec<u64> = found.records.iter().map(|record| record.seq).collect();
    numbers.sort_unstable();
    assert_eq!((numbers, found.unreadable), (vec![13, 113, 213, 313, 413, 513], 1));
    let shown = read_personal_parts(store, &lab.0.persons.keys, store.log(), &[514].into()).await;
    assert!(matches!(shown, Err(PersonalReadError::Changed { seq: 514, .. })), "{shown:?}");
}

#[tokio::test]
async fn nothing_is_erased_under_a_minimum_period_while_the_clocks_differ() {
    let mut lab = Lab::new().await;
    lab.0.past = None;
    lab.0.settings.minimum = Some(DAY);
    let erased = lab.serve(PersonName::at_provider(ISSUER, "user-1"), true).await;
    assert!(matches!(erased, Err(RetentionError::Clock)));
}
