mod overload;

use exequatur_fixtures::{jwt::Jwt, keys::Key, region::RegionFiles};
use exequatur_platform::{clock::testing::HandClock, private_file};
use futures_util::future::join_all;
use serde_json::json;
use tempfile::TempDir;

use super::{AccountState::*, *};
use crate::testing::Pages;

const ISSUER: &str = "https://id.example/realms/a";
const TOKENS: &str = "https://id.example/realms/a/protocol/openid-connect/token";
const CLIENT: &str = "client_id = 'eu', secret_file = 'secret'";

/// A client and its provider.
struct Bench {
    pages: Arc<Pages>,
    clock: Arc<HandClock>,
    provider: Provider,
    client: UserApiClient,
    directory: TempDir,
}

impl Bench {
    fn new(preset: &str, issuer: &str, keys: &str) -> Self {
        let table = format!(
            "[[provider]]\nname = 'a'\npreset = '{preset}'\nissuer = '{issuer}'\naudience = ['a']\nuser_api = {{ {keys} }}\n"
        );
        let provider =
            RegionFiles::minimal().append(&table).policy().providers.remove(issuer).unwrap();
        let directory = tempfile::tempdir().unwrap();
        private_file::write_new(&directory.path().join("secret"), b"s3cret\n").unwrap();
        let pages = Pages::open();
        let clock = Arc::new(HandClock::default());
        let api = provider.user_api.as_ref().unwrap();
        let client =
            UserApiClient::new(&provider, api, directory.path(), pages.clone(), clock.clone());
        Self { pages, clock, provider, client, directory }
    }

    /// Returns a client whose service account is of this issuer, and an enabled user `ada`.
    fn keycloak(issuer: &str) -> Self {
        Self::keycloak_with(issuer, "")
    }

    /// The same with further keys of `user_api`, each after a comma.
    fn keycloak_with(issuer: &str, keys: &str) -> Self {
        let bench = Self::new("keycloak", ISSUER, &format!("{CLIENT}{keys}"));
        let token =
            Jwt { header: json!({"alg": "ES256"}), payload: json!({"iss": issuer, "sub": "own"}) };
        bench.pages.put(TOKENS, json!({"access_token": token.sign(&Key::ec())}).to_string());
        bench.set("own", true);
        bench.set("ada", true);
        bench
    }

    fn set(&self, id: &str, is_enabled: bool) {
        self.pages.put(&url(id), json!({"id": id, "enabled": is_enabled}).to_string());
    }

    async fn facts(&self, id: &str) -> AccountFacts {
        self.facts_of_login(id, self.clock.now()).await
    }

    async fn facts_of_login(&self, id: &str, login_began: UnixTime) -> AccountFacts {
        let account =
            Account { provider: &self.provider, subject: id, id, ldap_id: None, login_began };
        self.client.ask(&account, |_| {}).await
    }

    async fn state(&self, id: &str) -> Option<AccountState> {
        match self.facts(id).await {
            AccountFacts::Active => Some(Active),
            AccountFacts::Absent(absence) => Some(absence.state),
            AccountFacts::NotAsked
            | AccountFacts::Unanswered(_)
            | AccountFacts::Overloaded
            | AccountFacts::Failed => None,
        }
    }

    /// Lets a user who was imported from the directory `ldap` be enabled or not.
    fn set_imported(&self, id: &str, is_enabled: bool) {
        let user = json!({"id": id, "enabled": is_enabled, "federationLink": "ldap"});
        self.pages.put(&url(id), user.to_string());
    }

    /// Requires that the refresh of an old login is refused, and returns whether its logins end.
    async fn has_left(&self, id: &str) -> bool {
        self.has_left_since(id, UnixTime::default()).await
    }

    async fn has_left_since(&self, id: &str, login_began: UnixTime) -> bool {
        let AccountFacts::Absent(absence) = self.facts_of_login(id, login_began).await else {
            panic!("{id} can refresh");
        };
        absence.is_confirmed(&self.client.requests.api, login_began)
    }

    /// Lets these users refresh twice a minute for five minutes, and returns how many have left.
    async fn leavers(&self, ids: &[&str]) -> usize {
        let mut left = std::collections::BTreeSet::new();
        for _ in 0..10 {
            for id in ids {
                if self.has_left(id).await {
                    left.insert(id);
                }
            }
            self.pass(30);
        }
        left.len()
    }

    fn pass(&self, seconds: u64) {
        self.clock.pass(Duration::from_secs(seconds));
    }

    fn require_fault(&self, text: &str) {
        let fault = self.client.fault().unwrap_or_default();
        assert!(fault.contains(text), "{fault}");
    }

    fn asked(&self, url: &str) -> usize {
        self.pages.asked().iter().filter(|asked| *asked == url).count()
    }
}

fn url(id: &str) -> String {
    format!("https://id.example/admin/realms/a/users/{}", id.replace(':', "%3A"))
}

const MANY: [&str; 8] = ["a", "b", "c", "d", "e", "f", "g", "h"];

#[tokio::test(start_paused = true)]
async fn an_absence_is_confirmed_by_answers_that_agree_for_a_minute() {
    let bench = Bench::keycloak(ISSUER);
    bench.set("ada", false);
    for expected in [false, false, true] {
        assert_eq!([bench.has_left("ada").await, bench.has_left("gone").await], [expected; 2]);
        bench.pass(30);
    }
    let login_began = bench.clock.now();
    assert!(!bench.has_left_since("gone", login_began).await, "a replica may lack a new user");
    bench.pass(60);
    assert!(bench.has_left_since("gone", login_began).await);
    assert_eq!(bench.client.fault(), None);
}

#[tokio::test(start_paused = true)]
async fn another_answer_or_none_begins_the_confirmation_again() {
    let bench = Bench::keycloak_with(ISSUER, ", cache_for = '1s'");
    assert!(!bench.has_left("bob").await);
    bench.pass(60);
    bench.set("bob", true);
    assert_eq!(bench.state("bob").await, Some(Active));
    for status in [404, 500, 404] {
        bench.pass(60);
        bench.pages.fail(&url("bob"), FetchError::status(status));
        assert!(!bench.has_left("bob").await, "{status}");
    }
    bench.pass(3_600);
    assert!(!bench.has_left("bob").await, "the last answer is too old");
}

#[tokio::test(start_paused = true)]
async fn a_lockout_refuses_refreshes_and_is_no_absence() {
    let bench = Bench::keycloak(ISSUER);
    let reason = json!({"disabledReason": ["permanentLockout"]});
    for id in MANY {
        bench
            .pages
            .put(&url(id), json!({"id": id, "enabled": false, "attributes": reason}).to_string());
    }
    assert_eq!((bench.leavers(&MANY).await, bench.client.fault()), (0, None));
}

#[tokio::test(start_paused = true)]
async fn nothing_is_confirmed_without_an_enabled_control_account() {
    let bench = Bench::keycloak(ISSUER);
    bench.set("ada", false);
    bench.set("own", false);
    bench.client.check().await;
    bench.require_fault("control account as disabled");
    assert_eq!(bench.leavers(&["ada", "gone"]).await, 0);
    bench.pages.fail(&url("own"), FetchError::status(500));
    assert_eq!(bench.leavers(&["ada", "gone"]).await, 0);
    bench.set("own", true);
    assert_eq!(bench.leavers(&["ada", "gone"]).await, 2);
}

#[tokio::test(start_paused = true)]
async fn a_user_of_a_directory_needs_a_control_account_there_and_a_directory_that_answers() {
    let users = ["ada", "f:ldap:bob"];
    let bench = Bench::keycloak(ISSUER);
    bench.set_imported("grace", true);
    assert_eq!(bench.state("grace").await, Some(Active));
    bench.require_fault("add a user of that directory to `control_user`");
    bench.set_imported("ada", false);
    assert_eq!(bench.leavers(&users).await, 0);

    let bench = Bench::keycloak_with(ISSUER, ", control_user = ['own', 'control']");
    bench.set_imported("ada", false);
    bench.set_imported("control", false);
    assert_eq!(bench.leavers(&users).await, 0);
    // Keycloak has the control account in its cache.
    bench.set_imported("control", true);
    bench.pages.fail(&url("f:ldap:exequatur-check"), FetchError::status(500));
    assert_eq!(bench.leavers(&users).await, 0);
    bench.require_fault("cannot search the directory");
    bench.pages.fail(&url("f:ldap:exequatur-check"), FetchError::status(404));
    assert_eq!(bench.leavers(&users).await, 2);
}

#[tokio::test(start_paused = true)]
async fn many_absences_confirm_none_until_a_user_returns() {
    let bench = Bench::keycloak(ISSUER);
    assert_eq!(bench.leavers(&MANY).await, 0);
    assert!(bench.client.refuses_refreshes());
    bench.require_fault("`leavers_max = 16`");
    for _ in 0..5 {
        assert_eq!(bench.leavers(&["a", "b"]).await, 0, "the other clients have given up");
        bench.require_fault("more than 5 users");
    }
    bench.set("a", true);
    assert_eq!(bench.state("a").await, Some(Active));
    assert_eq!((bench.client.refuses_refreshes(), bench.client.fault()), (false, None));
    assert_eq!(bench.leavers(&["b"]).await, 1);

    let bench = Bench::keycloak_with(ISSUER, ", leavers_max = 8");
    assert_eq!(bench.leavers(&MANY).await, 8);
    assert_eq!(bench.leavers(&["i"]).await, 0, "those who have just left count");
    bench.pass(3_600);
    assert_eq!(bench.client.fault(), None);
}

#[tokio::test(start_paused = true)]
async fn an_empty_search_result_refuses_refreshes_and_confirms_nothing() {
    let keys = "token_file = 'secret', preset = 'scim', control_user = 'own', \
                url = 'https://s.example/Users?filter=externalId eq \"{id}\"'";
    let bench = Bench::new("hydra", ISSUER, keys);
    let search = |id| format!("https://s.example/Users?filter=externalId%20eq%20%22{id}%22");
    for (id, is_active) in [("own", true), ("ada", false)] {
        let user = json!({"id": "1", "externalId": id, "active": is_active});
        bench.pages.put(&search(id), json!({"totalResults": 1, "Resources": [user]}).to_string());
    }
    bench.pages.put(&search("gone"), r#"{"totalResults": 0}"#);
    assert_eq!([bench.leavers(&["gone"]).await, bench.leavers(&["ada"]).await], [0, 1]);
}

#[tokio::test(start_paused = true)]
async fn a_rate_limit_gets_the_advice_to_ask_less_often() {
    for limited in [url("ada"), TOKENS.to_owned()] {
        let bench = Bench::keycloak(ISSUER);
        bench.pages.fail(&limited, FetchError::status(429));
        assert_eq!(bench.state("ada").await, None);
        bench.require_fault("(status 429): raise `cache_for`");
    }
}

#[tokio::test(start_paused = true)]
async fn a_user_is_asked_for_once_in_a_period() {
    let bench = Bench::keycloak(ISSUER);
    assert_eq!(join_all((0..50).map(|_| bench.state("ada"))).await, [Some(Active); 50]);
    bench.set("ada", false);
    bench.clock.pass(Duration::from_secs(299));
    assert_eq!(bench.state("ada").await, Some(Active));
    assert_eq!([bench.asked(&url("ada")), bench.asked(TOKENS)], [1, 1]);
    bench.clock.pass(Duration::from_secs(1));
    assert_eq!(bench.state("ada").await, Some(Disabled));
    bench.set("ada", true);
    assert_eq!(bench.state("ada").await, Some(Disabled));
    bench.clock.pass(Duration::from_secs(10));
    assert_eq!(bench.state("ada").await, Some(Active), "a later login");
}

#[tokio::test(start_paused = true)]
async fn a_user_is_deleted_only_if_the_control_account_is_found_at_the_same_time() {
    let bench = Bench::keycloak(ISSUER);
    assert_eq!(bench.state("gone").await, Some(Deleted));
    for status in [404, 403, 500] {
        bench.pages.fail(&url("own"), FetchError::status(status));
        assert_eq!(bench.state(&format!("gone-{status}")).await, None);
    }
    bench.pages.put(&url("own"), "{}");
    assert_eq!(bench.state("gone-too").await, None);
    bench.client.check().await;
    assert_eq!(
        bench.state("ada").await,
        Some(Active),
        "the control account is not needed for that"
    );

    let bench = Bench::keycloak("https://id.example/realms/master");
    assert_eq!(bench.state("gone").await, None);
    let fault = bench.client.fault().unwrap();
    assert!(fault.contains("set `control_user`") && !fault.contains("gone"), "{fault}");
}

#[tokio::test(start_paused = true)]
async fn an_outage_is_dated_and_gets_only_control_requests() {
    let bench = Bench::keycloak(ISSUER);
    let began = bench.clock.now();
    for id in ["own", "ada"] {
        bench.pages.fail(&url(id), FetchError::status(503));
    }
    for _ in 0..3 {
        assert_eq!(bench.facts("ada").await, AccountFacts::Unanswered(began));
        bench.client.check().await;
        assert!(!bench.client.refuses_refreshes());
        bench.clock.pass(Duration::from_secs(1_200));
    }
    assert!(bench.client.refuses_refreshes());
    assert_eq!(bench.asked(&url("ada")), 1);
    bench.set("own", true);
    bench.set("ada", false);
    bench.client.check().await;
    assert_eq!((bench.state("ada").await, bench.client.fault()), (Some(Disabled), None));
}

#[tokio::test(start_paused = true)]
async fn a_refused_token_is_replaced_and_the_fault_names_the_right() {
    let bench = Bench::keycloak(ISSUER);
    bench.pages.fail(&url("ada"), FetchError::status(401));
    assert_eq!(bench.state("ada").await, None);
    assert_eq!(bench.asked(&url("ada")), 2);
    assert_eq!(bench.asked(TOKENS), 3, "the third one is for the control request");
    assert!(bench.client.fault().unwrap().contains("`view-users`"));
}

#[tokio::test(start_paused = true)]
async fn a_renewed_credential_is_sent_within_a_minute() {
    let keys = "token_file = 'secret', control_user = 'own'";
    let bench = Bench::new("okta", "https://a.example/oauth2/default", keys);
    bench.facts("ada").await;
    assert_eq!(bench.pages.last_authorization().unwrap(), "SSWS s3cret");
    std::fs::write(bench.directory.path().join("secret"), "renewed\n").unwrap();
    bench.pass(61);
    bench.facts("bob").await;
    assert_eq!(bench.pages.last_authorization().unwrap(), "SSWS renewed");
}

#[tokio::test(start_paused = true)]
async fn each_preset_sends_the_documented_requests() {
    let token_file = "token_file = 'secret'";
    let scim = format!("{token_file}, preset = 'scim', url = 'https://s.example/Users/{{id}}'");
    let entra = "https://login.microsoftonline.com/t/oauth2/v2.0/token";
    let graph = "https://graph.microsoft.com/v1.0/users/ID?$select=id,accountEnabled";
    let scope = "scope=https%3A%2F%2Fgraph.microsoft.com%2F.default&";
    for (preset, issuer, keys, grant, account, authorization) in [
        (
            "entra",
            "https://login.microsoftonline.com/t/v2.0",
            CLIENT,
            Some((entra, scope)),
            graph,
            "Bearer t",
        ),
        ("entra", "https://sts.windows.net/t/", CLIENT, Some((entra, scope)), graph, "Bearer t"),
        (
            "auth0",
            "https://a.example/",
            CLIENT,
            Some((
                "https://a.example/oauth/token",
                "audience=https%3A%2F%2Fa.example%2Fapi%2Fv2%2F&",
            )),
            "https://a.example/api/v2/users/ID?fields=user_id,blocked",
            "Bearer t",
        ),
        (
            "okta",
            "https://a.example/oauth2/default",
            token_file,
            None,
            "https://a.example/api/v1/users/ID",
            "SSWS s3cret",
        ),
        ("hydra", "https://a.example", &scim, None, "https://s.example/Users/ID", "Bearer s3cret"),
    ] {
        let bench = Bench::new(preset, issuer, &format!("{keys}, control_user = 'own'"));
        if let Some((endpoint, _)) = grant {
            bench.pages.put(endpoint, r#"{"access_token": "t"}"#);
        }
        bench.facts("a|b/c?").await;
        assert_eq!(
            bench.asked(&account.replace("ID", "a%7Cb%2Fc%3F")),
            1,
            "{:?}",
            bench.pages.asked()
        );
        assert_eq!(bench.pages.last_authorization().unwrap(), authorization);
        let body = grant.map(|(_, own)| {
            format!("{own}grant_type=client_credentials&client_id=eu&client_secret=s3cret")
        });
        assert_eq!(bench.pages.last_form().map(|form| form.body), body.map(Into::into));
    }
}

#[tokio::test(start_paused = true)]
async fn a_user_for_whose_answer_there_was_no_room_is_asked_for_again() {
    let bench = Bench::keycloak(ISSUER);
    lock(&bench.client.answers).resize(NonZeroUsize::new(2).unwrap());
    for id in ["a", "b", "c"] {
        bench.set(id, true);
        assert_eq!(bench.state(id).await, Some(Active));
        bench.set(id, false);
    }
    for (id, state) in [("b", Active), ("c", Active), ("a", Disabled)] {
        assert_eq!(bench.state(id).await, Some(state), "{id}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_refresh_that_cannot_wait_is_refused_and_operators_learn_why() {
    let bench = Bench::keycloak(ISSUER);
    let others = bench.client.waiting.try_acquire_many(WAITING_MAX.try_into().unwrap()).unwrap();
    assert_eq!(bench.facts("ada").await, AccountFacts::Overloaded);
    bench.require_fault(
        "too many refreshes wait for it: raise `cache_for`. Their refreshes get 503",
    );
    drop(others);
    assert_eq!(bench.state("ada").await, Some(Active));
}

#[tokio::test(start_paused = true)]
async fn more_refreshes_than_a_working_api_can_answer_are_no_outage() {
    // The first number fills only the time in the queue, and the second also its places.
    for users in [WAITING_MAX, 2 * WAITING_MAX] {
        // A missing user needs a second request, for the control account.
        for (is_found, state) in [(true, Active), (false, Deleted)] {
            let bench = Bench::keycloak(ISSUER);
            let ids: Vec<String> = (0..users).map(|user| format!("user-{user}")).collect();
            ids.iter().filter(|_| is_found).for_each(|id| bench.set(id, true));
            bench.client.check().await;
            bench.pages.delay(Duration::from_millis(400));
            let all = join_all(ids.iter().map(|id| bench.facts(id))).await;
            let unanswered =
                all.iter().filter(|facts| matches!(facts, AccountFacts::Unanswered(_)));
            assert_eq!(unanswered.count(), 0, "of {users} users");
            let refused = all.iter().position(|facts| *facts == AccountFacts::Overloaded).unwrap();
            bench.require_fault("too many refreshes wait for it");
            // The refusal is not kept, so the client's next attempt asks the API.
            assert_eq!(bench.state(&ids[refused]).await, Some(state));
        }
    }
}
