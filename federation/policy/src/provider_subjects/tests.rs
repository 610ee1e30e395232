//! Tests the files that give a service the provider's ids, and the changes between them.

use super::*;
use crate::{
    change::{ActiveBlocks, IrreversibleChange, permits},
    config::{CompiledConfig, Diagnostic, SourceFile, compile},
    revision::ProviderIdentity,
};

const ORDERS: &str = "https://api.example/orders";
const ADA: Subject<'_> = Subject { issuer: "https://login.example", tenant: None, value: "ada" };
const KEEP: &str = "subject = 'provider'\n";
const MOVE: &str = "sector = 'orders'\nprovider_subject_until = 2027-06-30\n";
/// The first second of 2027-07-01.
const END: UnixTime = UnixTime::from_seconds(1_814_400_000);

/// A region whose last table is a resource.
const FILE: &str = r#"
[region]
name         = "eu-central"
jurisdiction = "EU"
issuer       = "https://eu-central.id.example"
[listen]
plain_http = true
[keys]
store = "software"
software = { file = "keys", passphrase_file = "passphrase" }
[store]
url = "sqlite:region.db"
[[provider]]
name     = "global"
preset   = "keycloak"
issuer   = "https://login.example"
audience = ["exequatur"]
[[resource]]
id = "https://api.example/orders"
"#;
const PARTNER: &str = "[[provider]]\nname = 'partner'\nissuer = 'https://partner.example'\naudience = ['exequatur']\n";
const STAFF: &str = "[[provider]]\nname = 'staff'\npreset = 'entra'\naudience = ['exequatur']\n\
                     issuer = 'https://staff.example/{tenant}/v2.0'\ntenants = ['one', 'two']\n";

fn read(text: String) -> Result<CompiledConfig, Vec<Diagnostic>> {
    let source = SourceFile { name: "region.toml".to_owned(), text };
    compile(&source, None, &|_| Err("the test has no files".to_owned()))
}

/// Compiles [`FILE`] with further keys of its resource, and further tables.
fn compiled(lines: &str) -> CompiledConfig {
    read(format!("{FILE}{lines}")).unwrap()
}

#[track_caller]
fn assert_refused(lines: &str, expected: &str) {
    let findings = format!("{:?}", read(format!("{FILE}{lines}")).err());
    assert!(findings.contains(expected), "{lines}: {findings}");
}

const fn days_before_end(days: u32) -> UnixTime {
    END.minus(Ttl::from_seconds(days * 86_400))
}

#[test]
fn the_pseudonym_is_known_before_tokens_have_it() {
    let key = PairwiseKey::new(&[7; 32]);
    let [kept, moved] = [format!("{KEEP}sector = 'orders'").as_str(), MOVE]
        .map(|lines| compiled(lines).policy.resources[ORDERS].clone());
    assert_eq!(kept.subject_of(&key, &ADA), "ada");
    assert_eq!(kept.pseudonym(&key, &ADA), key.subject("orders", &ADA));
    assert_eq!(moved.subject_of(&key, &ADA), key.subject("orders", &ADA));
    for other in [Subject { issuer: "https://other", ..ADA }, Subject { tenant: Some("t"), ..ADA }]
    {
        assert_eq!(kept.subject_of(&key, &other), key.subject("orders", &other));
    }
}

#[test]
fn ids_of_two_issuers_or_tenants_are_refused() {
    for key in [KEEP, MOVE] {
        assert_refused(&format!("{key}{PARTNER}"), "could have the same id");
        assert_refused(&format!("{key}{STAFF}"), "could have the same id");
        let of_tenant = compiled(&format!("{key}tenant = 'two'\n{STAFF}{PARTNER}")).policy;
        let ids = of_tenant.resources[ORDERS].provider_subjects.clone().unwrap();
        assert_eq!(ids.issuer, "https://staff.example/two/v2.0");
        assert_eq!(ids.tenant.as_deref(), Some("two"));
        // A provider without users in this region adds no id.
        let of_services = "home_region = { values = [], services = 'here' }";
        compiled(&format!("{key}{PARTNER}{of_services}"));
        let without_users = FILE.replace("[[resource]]", &format!("{of_services}\n[[resource]]"));
        let findings = format!("{:?}", read(without_users + key).err());
        assert!(findings.contains("has users who can get tokens"), "{findings}");
    }
}

#[test]
fn a_file_that_shows_the_id_to_others_is_refused() {
    let neighbour = "[[resource]]\nid = 'https://api.example/mail'\nsector = 'orders'\n";
    for (lines, expected) in [
        (format!("{KEEP}token = 'wrapped'"), "would show the provider"),
        (format!("{KEEP}introspect_in = ['us-east']"), "other regions would read"),
        (format!("{MOVE}introspect_in = ['us-east']"), "other regions would read"),
        (format!("{MOVE}claims = ['provider_sub']"), "so no rule or inbound border can"),
        (format!("{KEEP}{MOVE}"), "is that id already"),
        ("provider_subject_until = 2027-06-30".to_owned(), "needs a `sector`"),
        (format!("{MOVE}{neighbour}"), "who is behind the pseudonyms of"),
        (format!("{MOVE}{neighbour}provider_subject_until = 2020-01-31"), "who is behind"),
    ] {
        assert_refused(&lines, expected);
    }
    // Two resources of one service move together.
    compiled(&format!("{MOVE}{neighbour}provider_subject_until = 2027-06-30"));
}

#[test]
fn a_rule_that_copies_the_id_is_told_of_the_setting() {
    let rule = "[[claim]]\nfrom = '/sub'\nclass = 'organisation'\naction = 'rename'\nto = 'old_id'";
    assert_refused(rule, "If a service has accounts under the provider");
}

#[test]
fn a_later_revision_cannot_replace_the_provider() {
    let now = days_before_end(100);
    for key in [KEEP, MOVE] {
        let old = compiled(key).policy;
        let follows = |issuer: &str| {
            let file = FILE.replace("\"https://login.example\"", issuer);
            read(file + key).unwrap().policy.check_provider_subjects(&old, now)
        };
        let error = follows("'https://new.example'").unwrap_err();
        assert!(error.contains("the same id can be another person's"), "{error}");
        let advised = "'https://login.example'\nissuer_aliases = ['https://new.example']";
        assert_eq!(follows(advised), Ok(()));
    }
}

/// Returns [`FILE`] with a value of `profile.subject`, and further keys of its resource.
fn with_claims(claims: &str, lines: &str) -> String {
    FILE.replace("[[resource]]", &format!("profile.subject = {claims}\n[[resource]]")) + lines
}

#[test]
fn only_a_preset_may_read_the_id_from_several_claims() {
    for key in [KEEP, MOVE] {
        for claims in ["['/preferred_username', '/sub']", "['/sub', '/email']", "['/uid', '/sub']"]
        {
            let findings = format!("{:?}", read(with_claims(claims, key)).err());
            assert!(findings.contains("each in another claim"), "{findings}");
            read(with_claims(claims, "")).unwrap();
        }
        read(FILE.replace("keycloak", "okta") + key).unwrap();
    }
}

#[test]
fn a_later_revision_cannot_replace_the_claim() {
    let unread = compiled("").policy;
    let former = ProviderIdentity::of_policy(&unread);
    for key in [KEEP, MOVE] {
        let new = read(with_claims("['/preferred_username']", key)).unwrap().policy;
        let error =
            new.check_provider_subjects(&compiled(key).policy, days_before_end(1)).unwrap_err();
        assert!(error.contains(r#""/sub", and would get "/preferred_username""#), "{error}");
        // The key was off in between.
        let found = IrreversibleChange::after_former_providers(&unread, &new, &former);
        assert!(found.len() == 1 && found[0].effect.contains(r#"the claim "/sub""#), "{found:?}");
    }
}

#[test]
fn an_issuer_may_become_one_of_several_tenants() {
    let now = days_before_end(1);
    let template = FILE.replace("https://login.example", "https://login.example/realms/{tenant}");
    let old = read(template.replace("{tenant}", "one") + KEEP).unwrap().policy;
    let tenants = template.replace("[[resource]]", "tenants = ['one', 'two']\n[[resource]]");
    let of_tenant = |name| read(format!("{tenants}{KEEP}tenant = '{name}'")).unwrap().policy;
    assert_eq!(of_tenant("one").check_provider_subjects(&old, now), Ok(()));
    assert!(
        of_tenant("two").check_provider_subjects(&old, now).unwrap_err().contains("realms/two")
    );
}

#[test]
fn ids_that_begin_after_the_provider_was_replaced_need_consent() {
    const FORMER: &str = "https://former.example";
    let between = |old: &str, new: &CompiledConfig, issuer: &str| {
        let own = ProviderIdentity::of_policy(&compiled("").policy).remove(0);
        let former = [ProviderIdentity { issuer: issuer.to_owned(), ..own.clone() }, own];
        IrreversibleChange::after_former_providers(&compiled(old).policy, &new.policy, &former)
    };
    for key in [KEEP, MOVE] {
        let found = between("", &compiled(key), FORMER);
        assert!(found.len() == 1 && found[0].effect.contains(FORMER), "{found:?}");
        assert!(between("", &compiled(key), ADA.issuer).is_empty());
        assert!(between(KEEP, &compiled(key), FORMER).is_empty(), "it has the ids already");
        let alias = format!("issuer_aliases = ['{FORMER}']\n[[resource]]");
        let moved = read(FILE.replace("[[resource]]", &alias) + key).unwrap();
        assert!(between("", &moved, FORMER).is_empty());
    }
    assert!(between("", &compiled(""), FORMER).is_empty());
}

#[test]
fn a_new_last_day_is_at_most_two_years_ahead() {
    let [kept, moved] = [KEEP, MOVE].map(|key| compiled(key).policy);
    assert_eq!(moved.check_provider_subjects(&kept, days_before_end(732)), Ok(()));
    let now = days_before_end(733);
    let error = moved.check_provider_subjects(&kept, now).unwrap_err();
    assert!(error.contains("more than two years ahead: set 2027-06-28"), "{error}");
    let advised = compiled(&MOVE.replace("06-30", "06-28")).policy;
    assert_eq!(advised.check_provider_subjects(&kept, now), Ok(()));
    assert_eq!(moved.check_provider_subjects(&moved, now), Ok(()));
}

#[test]
fn the_last_day_is_announced_and_its_warning_stays() {
    let policy = compiled(MOVE).policy;
    let warning = |now| policy.resources[ORDERS].migration_warning(now).unwrap_or_default();
    assert_eq!(warning(days_before_end(31)), "");
    assert!(warning(days_before_end(7)).contains("expires within 7 days, after 2027-06-30"));
    for now in [END, END.plus(MIGRATION_MAX)] {
        assert!(warning(now).contains("since the end of 2027-06-30"), "{}", warning(now));
    }
}

#[test]
fn a_plan_says_what_each_step_gives_up() {
    let sentences = |lines: &str| -> String {
        permits(&compiled(lines).policy, None).into_iter().map(|permit| permit.text).collect()
    };
    assert!(!sentences("").contains("the ids that its users have"));
    assert!(sentences(KEEP).contains("https://login.example in place of pseudonyms, and can link"));
    assert!(sentences(KEEP).contains("can read the user's id at the provider"));
    assert!(sentences(MOVE).contains("beside their pseudonyms until 2027-06-30"));

    let with_sector = format!("{KEEP}sector = 'orders'");
    for (old, new, expected) in [
        ("", KEEP, Some("becomes the id at the provider")),
        (KEEP, with_sector.as_str(), None),
        (KEEP, MOVE, Some("by `provider_sub`")),
        (KEEP, "", Some("no longer finds their accounts")),
        ("sector = 'orders'", MOVE, Some("learns the provider's id")),
        (MOVE, "sector = 'orders'", None),
    ] {
        let blocks = ActiveBlocks::default();
        let found = IrreversibleChange::between(&compiled(old), &compiled(new), &blocks);
        assert_eq!(found.len(), usize::from(expected.is_some()), "{old} -> {new}: {found:?}");
        assert!(expected.is_none_or(|text| found[0].effect.contains(text)), "{found:?}");
    }
}
