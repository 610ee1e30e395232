//! Keycloak in production mode, with a PostgreSQL server of its own.

use std::{
    net::SocketAddr,
    path::Path,
    process::Command,
    time::{Duration, Instant},
};

use exequatur_cli::new_secret;
use exequatur_core::oauth::{GRANT_REFRESH_TOKEN, GRANT_TOKEN_EXCHANGE, TokenType};
use exequatur_dev::kit::{self, AUDIENCE, Process};
use exequatur_lab::{
    LabError,
    federation::confined_command,
    load::{self, request},
    network::{Namespace, Place},
    postgres::PostgresServer,
    services::{AUTHORIZED_PARTY, SCOPE},
};
use exequatur_platform::{entropy::SystemEntropy, net::loopback::free_port};
use exequatur_verify::jose::UnverifiedJws;
use form_urlencoded::Serializer;

use super::realm;
use crate::{access_token, pace::Server, token_field};

/// The options of `bin/kc.sh` that Keycloak needs. The script is not used, because Java would be
/// its child: that process could not be measured, and would outlive the benchmark.
const LAUNCHER: [&str; 9] = [
    "--add-opens=java.base/java.lang=ALL-UNNAMED",
    "--add-opens=java.base/java.security=ALL-UNNAMED",
    "--add-opens=java.base/java.util=ALL-UNNAMED",
    "--add-opens=java.base/java.util.concurrent=ALL-UNNAMED",
    "--enable-native-access=ALL-UNNAMED",
    "-Djava.security.egd=file:/dev/urandom",
    "-Djava.util.concurrent.ForkJoinPool.common.threadFactory=\
     io.quarkus.bootstrap.forkjoin.QuarkusForkJoinWorkerThreadFactory",
    "-Djava.util.logging.manager=org.jboss.logmanager.LogManager",
    "-XX:+ExitOnOutOfMemoryError",
];
/// The client that creates the realm.
const ADMINISTRATOR: &str = "administrator";
/// The deadline for the start, which creates all tables, and for the creation of the realm.
const START_MAX: Duration = Duration::from_secs(600);
const LOOK_EVERY: Duration = Duration::from_millis(500);
/// The number of connections for requests that are not measured.
const SETUP_CONNECTIONS: usize = 2;

/// A running Keycloak. It ends when this value is dropped.
pub(super) struct Keycloak {
    pub(super) process: Process,
    /// The secret of each client, and the password of each user.
    pub(super) secret: String,
    address: SocketAddr,
    database: PostgresServer,
}

impl Keycloak {
    /// Starts the Keycloak that `.ci/bench.sh` has prepared in `folder`.
    pub(super) async fn start(
        folder: &Path,
        java_options: &str,
        database: PostgresServer,
        log: &Path,
    ) -> Result<Self, LabError> {
        let home = folder.join("keycloak").canonicalize().map_err(|error| {
            format!("no Keycloak in `{}` ({error}): run `make bench-keycloak`", folder.display())
        })?;
        let address = free_port()?;
        let secret = new_secret(&SystemEntropy::default()).map_err(|_| "cannot draw a secret")?;
        let secret = secret.as_str().to_owned();
        let mut java = confined_command(&Namespace::default(), None, &folder.join("java/bin/java"));
        java.args(LAUNCHER).args(java_options.split_whitespace());
        java.arg(format!("-Dkc.home.dir={}", home.display()));
        java.arg("-cp").arg(home.join("lib/quarkus-run.jar"));
        java.args(["io.quarkus.bootstrap.runner.QuarkusEntryPoint", "start", "--optimized"]);
        java.args(["--cache=local", "--http-enabled=true", "--db-username=exequatur"]);
        java.arg(format!("--db-url=jdbc:postgresql://{}/postgres", database.address()));
        java.arg(format!("--hostname=http://{address}"));
        java.arg(format!("--http-host={}", address.ip()));
        java.arg(format!("--http-port={}", address.port()));
        java.env("KC_BOOTSTRAP_ADMIN_CLIENT_ID", ADMINISTRATOR);
        java.env("KC_BOOTSTRAP_ADMIN_CLIENT_SECRET", &secret);
        let process = Process::start(&mut java, log)?;
        let mut keycloak = Self { process, secret, address, database };

        let started = Instant::now();
        while let Err(cause) = keycloak.client_token("master", ADMINISTRATOR).await {
            keycloak.process.check_running()?;
            if started.elapsed() > START_MAX {
                let log = keycloak.process.log_end();
                return Err(format!("Keycloak does not get ready ({cause}):\n{log}").into());
            }
            tokio::time::sleep(LOOK_EVERY).await;
        }
        Ok(keycloak)
    }

    pub(super) async fn create_realm(&self, users: u16) -> Result<(), LabError> {
        let request = kit::http_client(None)?
            .post(format!("http://{}/admin/realms", self.address))
            .bearer_auth(self.client_token("master", ADMINISTRATOR).await?)
            .header("Content-Type", "application/json")
            .body(realm::representation(users, &self.secret).to_string());
        let status = request.timeout(START_MAX).send().await?.status();
        if !status.is_success() {
            let log = self.process.log_end();
            return Err(format!("Keycloak refuses the realm with {status}:\n{log}").into());
        }
        Ok(())
    }

    /// Logs the users in, and returns `count` access tokens. The users take turns in that list.
    pub(super) async fn issue(&self, users: u16, count: usize) -> Result<Vec<String>, LabError> {
        let place = self.place();
        let mut refreshes = Vec::new();
        for name in (0..users).map(realm::user_name) {
            let form = [("username", name.as_str()), ("password", &self.secret)];
            let login = self.grant(realm::NAME, AUTHORIZED_PARTY, "password", &form);
            let token = token_field(&load::ask(&place, &login).await?, "refresh_token")?;
            let form = [("refresh_token", token.as_str())];
            refreshes.push(self.grant(realm::NAME, AUTHORIZED_PARTY, GRANT_REFRESH_TOKEN, &form));
        }
        // By default, Keycloak accepts a refresh token any number of times.
        let requests: Vec<_> = refreshes.iter().cycle().take(count).collect();
        let answers = load::collect_each(&place, &requests, SETUP_CONNECTIONS).await?;
        answers.iter().map(|answer| access_token(answer)).collect()
    }

    /// Returns a request of Keycloak's standard token exchange.
    pub(super) fn exchange(&self, subject_token: &str) -> Vec<u8> {
        let form = [
            ("audience", realm::SERVICE),
            ("scope", SCOPE),
            ("subject_token_type", TokenType::AccessToken.urn()),
            ("subject_token", subject_token),
        ];
        self.grant(realm::NAME, AUDIENCE, GRANT_TOKEN_EXCHANGE, &form)
    }

    /// Reads the user of each token in the admin API, as a region does.
    pub(super) async fn read_users(&self, tokens: &[String]) -> Result<(), LabError> {
        let client = kit::http_client(None)?;
        let credential = self.client_token(realm::NAME, realm::USER_READER).await?;
        for token in tokens {
            let token = UnverifiedJws::parse(token)?;
            let user = token.payload().get("sub").and_then(|sub| sub.as_str());
            let user = user.ok_or("a token of Keycloak has no `sub`")?;
            let url = format!("http://{}/admin/realms/{}/users/{user}", self.address, realm::NAME);
            let answer = client.get(url).bearer_auth(&credential).send().await?;
            answer.error_for_status()?.bytes().await?;
        }
        Ok(())
    }

    /// Returns the number of exchanges whose events are in the database.
    pub(super) fn stored_exchanges(&self) -> Result<u64, LabError> {
        let count = "SELECT count(*) FROM event_entity WHERE type = 'TOKEN_EXCHANGE'";
        Ok(self.database.query(count)?.parse()?)
    }

    /// Moves all threads to one core.
    pub(super) fn move_to(&self, core: usize) -> Result<(), LabError> {
        let mut taskset = Command::new("taskset");
        taskset.args(["--all-tasks", "--cpu-list", "--pid"]);
        taskset.args([core.to_string(), self.process.id().to_string()]);
        // The command fails if a thread ends meanwhile.
        kit::wait_for("`taskset`", || kit::run(&mut taskset))?;
        Ok(())
    }

    pub(super) fn issuer(&self) -> String {
        format!("http://{}/realms/{}", self.address, realm::NAME)
    }

    pub(super) fn place(&self) -> Place {
        self.address.into()
    }

    pub(super) fn server(&self) -> Server<'_> {
        Server { place: self.place(), process: &self.process }
    }

    async fn client_token(&self, realm: &str, client: &str) -> Result<String, LabError> {
        let request = self.grant(realm, client, "client_credentials", &[]);
        access_token(&load::ask(&self.place(), &request).await?)
    }

    /// Returns a client's request to the token endpoint of a realm.
    fn grant(&self, realm: &str, client: &str, grant_type: &str, more: &[(&str, &str)]) -> Vec<u8> {
        let mut form = Serializer::new(String::new());
        form.append_pair("grant_type", grant_type).extend_pairs(more);
        let path = format!("/realms/{realm}/protocol/openid-connect/token");
        let authorization = request::basic(client, &self.secret);
        request::post(&self.address.to_string(), &path, Some(&authorization), &form.finish())
    }
}
