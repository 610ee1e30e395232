//! The key store in AWS KMS, before a KMS in this process.

mod authorities;
mod fake;

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    num::NonZeroU8,
    os::unix::fs::PermissionsExt as _,
    sync::Arc,
    time::Duration,
};

use exequatur_core::region::RegionId;
use exequatur_keystore::{
    Defect, KeyStore as _, KeyStoreError, KeyStoreExt as _, Outage, Purpose, RemoteStore as _,
    SecretWrapper as _, SignError, Signer,
    aws_kms::{CredentialSource, KmsConfig, KmsKeyStore},
    doctor::{self, Check, DoctorReport, Examination},
};
use exequatur_platform::seams::Seams;
use exequatur_verify::jose::Algorithm;
use serde_json::{Value, json};
use tempfile::TempDir;

use self::fake::{ALWAYS, AWS_REGION, FakeKms, Fault};
use super::conformance::{MADE_AT, SECRET, conforms, signs};

const POLICY: &str = include_str!("../../../../../../node/packaging/aws/kms-policy.json");
const KEY_POLICY: &str = include_str!("../../../../../../node/packaging/aws/kms-key-policy.json");
const PREFIX: &str = "exequatur/eu-central";
/// More failures in a row than open a breaker.
const MANY: usize = 12;

/// An account of AWS with a region's settings for it.
struct Account {
    kms: FakeKms,
    config: KmsConfig,
    _directory: TempDir,
}

impl Account {
    fn new() -> Self {
        let kms = FakeKms::start();
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("credentials");
        fs::write(&path, "AKIDEXAMPLE:example-secret\n").unwrap();
        fs::set_permissions(&path, fs::Permissions::from_mode(0o600)).unwrap();
        let config = KmsConfig {
            region: RegionId::new("eu-central").unwrap(),
            aws_region: AWS_REGION.to_owned(),
            alias_prefix: PREFIX.to_owned(),
            endpoint: Some(kms.url.clone()),
            ca_file: None,
            tags: BTreeMap::new(),
            key_policy_file: None,
            credentials: CredentialSource::File { path, profile: "default".to_owned() },
            connections: NonZeroU8::new(4).unwrap(),
            deadline: Duration::from_secs(60),
            // The pauses add up to this after five attempts, however slow the machine is.
            patience: Duration::from_millis(400),
        };
        Self { kms, config, _directory: directory }
    }

    /// Opens the key store, as another machine or a restarted node does.
    fn open(&self) -> KmsKeyStore {
        open(self.config.clone()).unwrap()
    }

    fn examined(&self, expected: &[(Purpose, Algorithm)]) -> DoctorReport {
        let Seams { entropy, clock, .. } = Seams::system();
        let mut progress = |_: &Check| {};
        let mut examination = Examination::new(&mut progress);
        doctor::examine_aws_kms(&mut examination, &self.config, expected, &entropy, &clock);
        examination.into_report()
    }
}

fn open(config: KmsConfig) -> Result<KmsKeyStore, KeyStoreError> {
    let Seams { entropy, clock, .. } = Seams::system();
    KmsKeyStore::open(config, entropy, clock)
}

fn create(store: &KmsKeyStore) -> Result<Arc<dyn Signer>, KeyStoreError> {
    store.create(Purpose::Response, Algorithm::Es256, MADE_AT)
}

fn count(store: &KmsKeyStore) -> usize {
    store.held(Purpose::Response).unwrap().len()
}

fn outcome(key: &dyn Signer, message: &[u8]) -> Result<(), SignError> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    runtime.block_on(key.sign(message)).map(drop)
}

fn refusal<T>(outcome: Result<T, KeyStoreError>) -> String {
    outcome.err().unwrap().to_string()
}

fn detail<'r>(report: &'r DoctorReport, name: &str) -> &'r str {
    &report.checks.iter().find(|check| check.name == name).unwrap().detail
}

/// The members of a key's metadata that break custody, and words of the refusal.
fn breaches() -> [(&'static str, Value, &'static str); 5] {
    [
        ("MultiRegion", json!(true), "multi-Region"),
        ("Origin", json!("EXTERNAL"), "imported"),
        ("Origin", json!("AWS_CLOUDHSM"), "CloudHSM"),
        ("Origin", json!("EXTERNAL_KEY_STORE"), "external key store"),
        ("Arn", json!("arn:aws:kms:us-east-1:111122223333:key/1"), "another AWS region"),
    ]
}

#[test]
fn kms_without_ed25519_conforms() {
    let account = Account::new();
    account.kms.state().lacks_ed25519 = true;
    conforms(&|| Box::new(account.open()), &[Algorithm::Es256, Algorithm::Ps256, Algorithm::Rs256]);
}

#[test]
fn ed25519_is_used_only_where_messages_fit() {
    let account = Account::new();
    let store = account.open();
    let made = |purpose| store.create_preferring(purpose, Algorithm::EdDsa, MADE_AT).unwrap();
    let audit = made(Purpose::Audit);
    assert_eq!(audit.algorithm(), Algorithm::Es256);
    signs(&*audit, &[7; 5_000]);
    let witness = made(Purpose::Witness);
    assert_eq!(witness.algorithm(), Algorithm::EdDsa);
    for _ in 0..MANY {
        assert_eq!(
            outcome(&*witness, &[7; 4_097]),
            Err(SignError::Unusable(Defect::MessageTooLong))
        );
    }
    assert!(store.health().available);
    signs(&*witness, &[7; 4_096]);
}

#[test]
fn kms_gets_digests() {
    let account = Account::new();
    let store = account.open();
    signs(&*create(&store).unwrap(), b"claims");
    assert_eq!(account.kms.state().calls.last().unwrap().1["MessageType"], "DIGEST");
}

#[test]
fn a_key_is_refused_if_the_server_hashes_digests_again() {
    let account = Account::new();
    let store = account.open();
    account.kms.state().hashes_digests = true;
    assert!(refusal(create(&store)).contains("does not verify its signature"));
}

#[test]
fn keys_that_may_exist_elsewhere_are_refused() {
    for (member, value, words) in breaches() {
        let account = Account::new();
        let store = account.open();
        let key = create(&store).unwrap();
        account.kms.set(&account.kms.newest_key(), member, value.clone());
        // A node that uses the key stops, and can still destroy it.
        assert!(refusal(store.check()).contains(words), "{words}");
        assert_eq!(outcome(&*key, b"token"), Err(SignError::Unusable(Defect::KeyExposed)));
        assert!(store.failure().unwrap().contains(words) && count(&store) == 1);
        // Any other node never publishes it.
        let other = account.open();
        assert!(count(&other) == 0 && refusal(other.check()).contains(words));
        store.destroy(key.key_id()).unwrap();
        // A new key is taken back.
        account.kms.state().new_keys = vec![(member, value)];
        assert!(refusal(create(&store)).contains(words));
        assert!(refusal(store.wrap_secret(&SECRET)).contains(words));
        assert_eq!(account.kms.key_states(), ["PendingDeletion"; 3]);
        assert!(account.kms.state().aliases.is_empty());
    }
}

#[test]
fn a_wrapping_or_identity_key_that_may_exist_elsewhere_is_an_error() {
    for (member, value, words) in breaches() {
        let account = Account::new();
        let store = account.open();
        let wrapped = store.wrap_secret(&SECRET).unwrap();
        account.kms.set(&account.kms.newest_key(), member, value.clone());
        for said in [
            refusal(store.check()),
            refusal(store.unwrap_secret(&wrapped)),
            refusal(account.open().wrap_secret(&SECRET)),
        ] {
            assert!(said.contains(words) && said.contains("/wrapping"), "{said}");
        }
        store.create(Purpose::Identity, Algorithm::Es256, MADE_AT).unwrap();
        account.kms.set(&account.kms.newest_key(), member, value);
        assert!(refusal(account.open().held(Purpose::Identity)).contains(words));
    }
}

#[test]
fn a_changed_alias_gives_no_key_another_purpose() {
    let account = Account::new();
    let store = account.open();
    let key = create(&store).unwrap();
    let alias = account.kms.state().aliases.keys().next().unwrap().clone();
    store.create(Purpose::Audit, Algorithm::Es256, MADE_AT).unwrap();
    let audit = account.kms.newest_key();
    account.kms.state().aliases.insert(alias, audit);
    assert!(refusal(store.check()).contains("its description is not this alias"));
    signs(&*key, b"still with the true key");
    assert_eq!((count(&store), count(&account.open())), (1, 0));
}

#[test]
fn a_prefix_belongs_to_one_region() {
    let account = Account::new();
    create(&account.open()).unwrap();
    let region = RegionId::new("us-east").unwrap();
    let other = KmsConfig { region, ..account.config.clone() };
    assert!(refusal(open(other.clone())).contains("keys of region `eu-central`"));
    let shorter = open(KmsConfig { alias_prefix: "exequatur".to_owned(), ..other }).unwrap();
    assert_eq!(count(&shorter), 0);
}

#[test]
fn each_new_key_gets_the_tags_and_the_key_policy() {
    let account = Account::new();
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("key-policy.json");
    let tags = BTreeMap::from([("cost-center".to_owned(), "4711".to_owned())]);
    let config = KmsConfig { tags, key_policy_file: Some(file.clone()), ..account.config.clone() };
    let store = open(config).unwrap();
    fs::write(&file, r#"{ "Statement": [{ "Effect": "Allow", "Action": "kms:Sign" }] }"#).unwrap();
    assert!(refusal(create(&store)).contains("no statement allows `kms:PutKeyPolicy`"));
    assert!(account.kms.key_states().is_empty());
    fs::write(&file, KEY_POLICY).unwrap();
    create(&store).unwrap();
    store.wrap_secret(&SECRET).unwrap();
    let state = account.kms.state();
    let created: Vec<_> =
        state.calls.iter().filter(|(operation, _)| operation == "CreateKey").collect();
    assert_eq!(created.len(), 2);
    let parsed = |text: &str| serde_json::from_str::<Value>(text).unwrap();
    for (_, request) in created {
        let own = json!({ "TagKey": "exequatur:alias-prefix", "TagValue": PREFIX });
        assert_eq!(request["Tags"], json!([own, { "TagKey": "cost-center", "TagValue": "4711" }]));
        assert_eq!(parsed(request["Policy"].as_str().unwrap()), parsed(KEY_POLICY));
    }
}

#[test]
fn throttling_is_overload_and_opens_no_breaker() {
    let account = Account::new();
    let store = account.open();
    account.kms.fail("CreateKey", "ThrottlingException", 2);
    let key = create(&store).unwrap();
    account.kms.fail("Sign", "ThrottlingException", MANY);
    for _ in 0..MANY {
        assert_eq!(outcome(&*key, b"token"), Err(SignError::Unavailable(Outage::Overloaded)));
    }
    assert!(store.health().available && store.failing().is_empty());
    signs(&*key, b"token");
    account.kms.fail("DescribeKey", "ThrottlingException", ALWAYS);
    assert!(store.check().unwrap_err().is_throttled());
}

#[test]
fn the_identity_key_outlasts_brief_throttling() {
    let account = Account::new();
    account.open().create(Purpose::Identity, Algorithm::Es256, MADE_AT).unwrap();
    let store = account.open();
    let key = store.find(Purpose::Identity, Algorithm::Es256).unwrap().unwrap();
    account.kms.fail("Sign", "ThrottlingException", 4);
    signs(&*key, b"a revocation");
    account.kms.fail("Sign", "ThrottlingException", ALWAYS);
    assert_eq!(outcome(&*key, b"a revocation"), Err(SignError::Unavailable(Outage::Overloaded)));
}

#[test]
fn a_lasting_refusal_opens_the_breaker_and_shows_its_code() {
    for (code, message, words) in [
        ("AccessDeniedException", "not authorized", "kms-policy.json"),
        ("ExpiredTokenException", "token expired", "renew the credentials"),
        ("InvalidSignatureException", "Signature expired: 1 is now earlier than 2", "clock"),
        ("KMSInternalException", "", "status 500"),
    ] {
        let account = Account::new();
        let store = account.open();
        let key = create(&store).unwrap();
        account.kms.state().faults.push(Fault { message, ..Fault::new("Sign", code, ALWAYS) });
        for _ in 0..MANY {
            outcome(&*key, b"token").unwrap_err();
        }
        let said = store.failure().unwrap();
        assert!(!store.health().available && said.contains(code) && said.contains(words), "{said}");
    }
}

#[test]
fn expired_credentials_or_one_failed_server_cost_no_signature() {
    let account = Account::new();
    let store = account.open();
    let key = create(&store).unwrap();
    for code in ["ExpiredTokenException", "KMSInternalException"] {
        account.kms.fail("Sign", code, 1);
        signs(&*key, b"token");
    }
}

#[test]
fn a_lost_answer_makes_no_second_key() {
    let account = Account::new();
    let store = account.open();
    let lost = |operation| Fault {
        takes_effect: true,
        ..Fault::new(operation, "KMSInternalException", 1)
    };
    account.kms.state().faults.push(lost("CreateAlias"));
    signs(&*create(&store).unwrap(), b"token");
    account.kms.state().faults.push(lost("CreateKey"));
    assert!(refusal(create(&store)).contains("KMSInternalException"));
    assert_eq!(account.kms.key_states(), ["Enabled"; 2]);
    assert_eq!(count(&account.open()), 1);
}

#[test]
fn a_key_that_is_not_visible_yet_is_not_absent() {
    let account = Account::new();
    let store = account.open();
    let before = store.revision().unwrap();
    account.kms.fail("GetPublicKey", "NotFoundException", 2);
    account.kms.fail("Sign", "AccessDeniedException", 2);
    account.kms.fail("CreateAlias", "KMSInvalidStateException", 2);
    account.kms.state().empty_listings = ALWAYS;
    create(&store).unwrap();
    assert_ne!(store.revision().unwrap(), before);
    account.kms.fail("DescribeKey", "NotFoundException", ALWAYS);
    assert_eq!(count(&store), 1);
    store.check().unwrap();
    // Another machine sees the alias before the key.
    account.kms.state().empty_listings = 0;
    assert!(refusal(account.open().held(Purpose::Response)).contains("NotFoundException"));
    account.kms.mend();
    account.kms.fail("DescribeKey", "NotFoundException", 2);
    assert_eq!(count(&account.open()), 1);
}

#[test]
fn the_next_command_finds_a_new_key() {
    let account = Account::new();
    let store = account.open();
    let next = account.open();
    account.kms.state().empty_listings = 3;
    create(&store).unwrap();
    assert_eq!(count(&next), 1);
}

#[test]
fn a_wrapping_key_that_is_not_listed_is_not_lost() {
    let account = Account::new();
    let wrapped = account.open().wrap_secret(&SECRET).unwrap();
    let other = account.open();
    account.kms.state().empty_listings = 2;
    assert_eq!(other.unwrap_secret(&wrapped).unwrap().unwrap().expose(), SECRET.expose());
    account.kms.state().aliases.clear();
    assert!(refusal(other.unwrap_secret(&wrapped)).contains("aws kms create-alias"));
    account.kms.set(&account.kms.newest_key(), "KeyState", json!("PendingDeletion"));
    assert!(other.unwrap_secret(&wrapped).unwrap().is_none());
}

#[test]
fn a_listing_has_every_page_or_fails() {
    let account = Account::new();
    let store = account.open();
    for _ in 0..9 {
        create(&store).unwrap();
    }
    let other = account.open();
    assert_eq!(count(&other), 9);
    // Each look of a node is one listing, and no other call.
    account.kms.take_operations();
    let revision = other.revision().unwrap();
    assert_eq!(account.kms.take_operations(), ["ListAliases"; 3]);
    assert_eq!(other.revision().unwrap(), revision);
    account.kms.fail("ListAliases", "InvalidMarkerException", 1);
    assert!(refusal(other.held(Purpose::Response)).contains("InvalidMarkerException"));
}

#[test]
fn two_machines_agree_on_one_wrapping_key_and_one_identity() {
    let account = Account::new();
    let first = account.open();
    let second = account.open();
    first.wrap_secret(&SECRET).unwrap();
    account.kms.state().empty_listings = 2;
    let wrapped = second.wrap_secret(&SECRET).unwrap();
    assert!(first.unwrap_secret(&wrapped).unwrap().is_some());
    let identity = first.create(Purpose::Identity, Algorithm::Es256, MADE_AT).unwrap();
    account.kms.state().empty_listings = 2;
    let same = second.create(Purpose::Identity, Algorithm::Es256, MADE_AT).unwrap();
    assert_eq!(same.key_id(), identity.key_id());
    assert_eq!(
        account.kms.key_states(),
        ["Enabled", "PendingDeletion", "Enabled", "PendingDeletion"]
    );
    let held = account.open().held(Purpose::Identity).unwrap();
    assert_eq!(held.iter().map(|key| key.made_at).collect::<Vec<_>>(), [MADE_AT]);
}

#[test]
fn destroying_disables_before_it_schedules() {
    let account = Account::new();
    let store = account.open();
    let key = create(&store).unwrap();
    account.kms.take_operations();
    // A marker that cannot be made does not keep the key alive.
    account.kms.fail("CreateAlias", "LimitExceededException", 1);
    store.destroy(key.key_id()).unwrap();
    let steps = ["CreateAlias", "DisableKey", "ScheduleKeyDeletion", "DeleteAlias", "DeleteAlias"];
    assert_eq!(account.kms.take_operations(), steps);
    outcome(&*key, b"token").unwrap_err();
}

#[test]
fn another_process_finishes_an_interrupted_destruction() {
    for step in ["DisableKey", "ScheduleKeyDeletion", "DeleteAlias"] {
        for occasion in ["look", "check", "repetition"] {
            let account = Account::new();
            let store = account.open();
            let key = create(&store).unwrap();
            account.kms.fail(step, "KMSInternalException", ALWAYS);
            assert!(refusal(store.destroy(key.key_id())).contains(step));
            account.kms.mend();
            let restarted = account.open();
            assert_eq!(count(&restarted), 0, "{step}");
            match occasion {
                "look" => assert!(restarted.revision().unwrap().is_some()),
                "check" => restarted.check().unwrap(),
                _ => {
                    let again = restarted.destroy(key.key_id());
                    assert!(matches!(again, Err(KeyStoreError::KeyAbsent { .. })), "{step}");
                }
            }
            assert_eq!(account.kms.key_states(), ["PendingDeletion"], "{step}");
            assert!(account.kms.state().aliases.is_empty(), "{step}");
        }
    }
}

#[test]
fn a_key_is_held_and_reported_until_kms_confirms_its_destruction() {
    for step in ["DisableKey", "ScheduleKeyDeletion"] {
        let account = Account::new();
        let store = account.open();
        let other = account.open();
        let key = create(&store).unwrap();
        let alias = account.kms.state().aliases.keys().next().unwrap().clone();
        create(&store).unwrap();
        assert_eq!(count(&other), 2);
        account.kms.fail(step, "AccessDeniedException", ALWAYS);
        store.destroy(key.key_id()).unwrap_err();
        let restarted = account.open();
        for (node, held) in [(&store, 2), (&other, 2), (&restarted, 1)] {
            node.check().unwrap();
            assert_eq!(count(node), held, "{step}");
            let said = node.warning().unwrap();
            assert!(said.contains(&alias) && said.contains("AccessDeniedException"), "{said}");
        }
        account.kms.mend();
        for node in [&store, &other, &restarted] {
            node.check().unwrap();
            assert_eq!((count(node), node.warning()), (1, None), "{step}");
        }
        assert_eq!(account.kms.key_states(), ["PendingDeletion", "Enabled"]);
    }
}

#[test]
fn a_marker_on_a_foreign_key_is_reported_and_deletes_nothing() {
    let account = Account::new();
    let store = account.open();
    create(&account.open()).unwrap();
    let id = account.kms.newest_key();
    let alias = account.kms.state().aliases.keys().next().unwrap().clone();
    let marker = format!("alias/{PREFIX}/destroyed/{id}");
    account.kms.state().aliases.clear();
    for description in [
        "a key of another program".to_owned(),
        alias.replace(PREFIX, "exequatur/other"),
        alias.replace("/eu-central/eu-central/", "/eu-central/us-east/"),
    ] {
        account.kms.set(&id, "Description", json!(description));
        account.kms.state().aliases.insert(marker.clone(), id.clone());
        store.check().unwrap();
        assert_eq!(account.kms.key_states(), ["Enabled"], "{description}");
        assert!(store.warning().unwrap().contains(&marker));
        account.kms.state().aliases.clear();
        store.check().unwrap();
        assert_eq!(store.warning(), None);
    }
}

#[test]
fn no_node_deletes_a_key_that_it_has_not_begun_to_destroy() {
    let account = Account::new();
    let store = account.open();
    store.wrap_secret(&SECRET).unwrap();
    let wrapping = account.kms.newest_key();
    account.kms.state().aliases.insert(format!("alias/{PREFIX}/destroyed/{wrapping}"), wrapping);
    create(&store).unwrap();
    let id = account.kms.newest_key();
    account.kms.set(&id, "KeyState", json!("Disabled"));
    let restarted = account.open();
    for store in [&store, &restarted] {
        assert!(refusal(store.check()).contains(&format!("aws kms enable-key --key-id {id}")));
    }
    assert_eq!(account.kms.key_states(), ["Enabled", "Disabled"]);
    // A node looks again for a key that it had to leave out.
    let before = restarted.revision().unwrap();
    assert_eq!(count(&restarted), 0);
    account.kms.set(&id, "KeyState", json!("Enabled"));
    assert_ne!(restarted.revision().unwrap(), before);
    assert_eq!(count(&restarted), 1);
}

#[test]
fn a_planted_marker_neither_hides_nor_deletes_the_identity_key() {
    let account = Account::new();
    let store = account.open();
    store.create(Purpose::Identity, Algorithm::Es256, MADE_AT).unwrap();
    let id = account.kms.newest_key();
    account.kms.state().aliases.insert(format!("alias/{PREFIX}/destroyed/{id}"), id);
    store.check().unwrap();
    assert_eq!(account.open().held(Purpose::Identity).unwrap().len(), 1);
    account.kms.state().aliases.retain(|name, _| name.contains("/destroyed/"));
    account.open().check().unwrap();
    assert_eq!(account.kms.key_states(), ["Enabled"]);
}

#[test]
fn the_doctor_finds_a_key_that_a_crash_left_without_an_alias() {
    let account = Account::new();
    let store = account.open();
    store.wrap_secret(&SECRET).unwrap();
    for operation in ["CreateAlias", "DisableKey"] {
        account.kms.fail(operation, "KMSInternalException", ALWAYS);
    }
    assert!(refusal(create(&store)).contains("may remain"));
    account.kms.mend();
    let left = account.kms.newest_key();
    assert_eq!(count(&account.open()), 0);
    create(&store).unwrap();
    let report = account.examined(&[(Purpose::Response, Algorithm::Es256)]);
    assert!(report.is_healthy(), "{report:?}");
    assert!(detail(&report, "keys without an alias").starts_with(&format!("{left}: ")));
    let warnings = report.checks.iter().filter(|check| check.warning);
    let warnings: Vec<_> = warnings.map(|check| check.name.as_str()).collect();
    assert_eq!(warnings, ["keys without an alias"]);
    assert_eq!(account.kms.key_states(), ["Enabled", "Enabled", "Enabled", "PendingDeletion"]);
}

#[test]
fn a_policy_that_allows_only_creation_leaves_few_keys() {
    let account = Account::new();
    let store = open(KmsConfig { patience: Duration::ZERO, ..account.config.clone() }).unwrap();
    for operation in ["GetPublicKey", "CreateAlias", "DisableKey"] {
        account.kms.fail(operation, "AccessDeniedException", ALWAYS);
    }
    for _ in 0..MANY {
        assert!(refusal(create(&store)).contains("kms-policy.json"));
    }
    assert_eq!(account.kms.key_states(), ["Enabled"; 3]);
    account.kms.mend();
    create(&store).unwrap();
    assert_eq!(
        account.kms.key_states(),
        ["PendingDeletion", "PendingDeletion", "PendingDeletion", "Enabled"]
    );
}

#[test]
fn the_doctor_needs_ed25519_only_for_tokens() {
    let account = Account::new();
    account.kms.state().lacks_ed25519 = true;
    for (purpose, is_ok) in [(Purpose::Witness, true), (Purpose::AccessToken, false)] {
        let report = account.examined(&[(purpose, Algorithm::EdDsa)]);
        let trial = report.checks.iter().find(|check| check.name == "trial key EdDSA").unwrap();
        assert_eq!(trial.ok, is_ok, "{trial:?}");
        assert!(detail(&report, "trial secret").contains("exequatur init"));
    }
}

#[test]
fn the_policy_allows_what_the_doctor_uses_and_no_more() {
    let account = Account::new();
    let store = account.open();
    store.wrap_secret(&SECRET).unwrap();
    create(&store).unwrap();
    let policy: Value = serde_json::from_str(POLICY).unwrap();
    let statements = policy["Statement"].as_array().unwrap();
    let creating = statements.iter().find(|statement| statement["Action"] == "kms:CreateKey");
    let conditions = &creating.unwrap()["Condition"]["StringEquals"];
    let calls = std::mem::take(&mut account.kms.state().calls);
    let (_, request) = calls.iter().find(|(operation, _)| operation == "CreateKey").unwrap();
    let tag = &request["Tags"][0];
    let condition = format!("aws:RequestTag/{}", tag["TagKey"].as_str().unwrap());
    assert_eq!(conditions[&condition], tag["TagValue"]);
    assert_eq!(conditions["kms:KeyOrigin"], request["Origin"]);

    assert!(account.examined(&[(Purpose::Response, Algorithm::Es256)]).is_healthy());
    // `CreateKey` with tags also needs `TagResource`.
    let operations = account.kms.take_operations().into_iter().chain(["TagResource".to_owned()]);
    let used: BTreeSet<_> = operations.map(|operation| format!("kms:{operation}")).collect();
    let allowing = statements.iter().filter(|statement| statement["Effect"] == "Allow");
    let actions = allowing.flat_map(|statement| {
        let action = &statement["Action"];
        action.as_array().map_or(std::slice::from_ref(action), Vec::as_slice)
    });
    let allowed: BTreeSet<_> = actions.map(|action| action.as_str().unwrap().to_owned()).collect();
    assert_eq!(allowed, used);
}
