//! A region whose users log in at Keycloak: one node on one core, with its own PostgreSQL server.

use exequatur_lab::{
    LabError,
    federation::{DrillLab, Setup},
    load::{self, Requests},
    postgres::PostgresServer,
    services::{RATE, service_tables},
};

use super::{realm::USER_READER, server::Keycloak};
use crate::{
    CONNECTIONS, Run, TARGET,
    machine::{self, NODE_CORE},
    pace::Server,
    token_field,
};

/// Another rate limit that is never reached.
const OTHER_RATE: &str = "{ per_second = 999999, burst = 999999 }";

pub(super) struct Region {
    lab: DrillLab,
    _database: PostgresServer,
}

/// Whether a region issues refresh tokens, and asks about their users.
#[derive(Clone, Copy)]
pub(super) enum Logins {
    None,
    Kept,
    /// An answer of the user API counts for this number of seconds.
    Checked(u32),
}

impl Region {
    pub(super) async fn start(
        run: &Run,
        keycloak: &Keycloak,
        logins: Logins,
    ) -> Result<Self, LabError> {
        let database = PostgresServer::start_durable()?;
        let mut tables = service_tables(&run.parties.client, &[], None);
        if !matches!(logins, Logins::None) {
            tables += "refresh_for = \"1h\"\n";
        }
        let setup = Setup {
            database: Some(database.url()),
            provider: Some(keycloak.issuer()),
            tables: Some(tables),
            core: Some(NODE_CORE),
            keep_files: run.keep_files,
            ..Setup::default()
        };
        let program = run.programs.first().ok_or("there is no program to measure")?;
        let mut lab = DrillLab::form(program, &setup, &run.parties)?;
        if let Logins::Checked(seconds) = logins {
            let node = lab.node_mut(0);
            std::fs::create_dir_all(node.path("secrets"))?;
            node.write("secrets/keycloak.secret", &keycloak.secret)?;
            let table = format!(
                "\n[provider.user_api]\nclient_id = \"{USER_READER}\"\n\
                 secret_file = \"keycloak.secret\"\ncache_for = \"{seconds}s\"\n"
            );
            node.file.tables.insert_str(0, &table);
            node.write_region_file()?;
        }
        lab.start_all().await?;
        Ok(Self { lab, _database: database })
    }

    pub(super) fn server(&self) -> Result<Server<'_>, LabError> {
        Ok(Server { place: self.lab.public(0), process: self.lab.process(0)? })
    }

    pub(super) fn exchange(&self, subject_token: &str) -> Vec<u8> {
        self.lab.parties.client.exchange(&TARGET, subject_token)
    }

    /// Exchanges tokens, and returns the requests that refresh these logins, in the same order.
    pub(super) async fn refreshes(
        &self,
        tokens: impl Iterator<Item = &String>,
    ) -> Result<Requests, LabError> {
        let exchanges: Vec<_> = tokens.map(|token| self.exchange(token)).collect();
        let place = self.lab.public(0);
        let mut requests = Vec::new();
        for answer in load::collect_each(&place, &exchanges, CONNECTIONS.into()).await? {
            let token = token_field(&answer, "refresh_token")?;
            requests.push(self.lab.parties.client.refresh(TARGET.host, TARGET.resource, &token));
        }
        Ok(Requests::Once(requests.into()))
    }

    /// Empties the cache of verified tokens, which belongs to one revision of the configuration. A
    /// restart would do that too, but would make the node's memory look smaller.
    pub(super) fn empty_cache(&mut self) -> Result<(), LabError> {
        let node = self.lab.node_mut(0);
        let tables = &mut node.file.tables;
        *tables = if tables.contains(RATE) {
            tables.replace(RATE, OTHER_RATE)
        } else {
            tables.replace(OTHER_RATE, RATE)
        };
        node.write_region_file()?;
        node.apply()?;
        Ok(())
    }

    /// Returns the sum of those series of a metric that have all of these label values.
    pub(super) async fn metric(&self, name: &str, values: &[&str]) -> Result<f64, LabError> {
        machine::metric(self.lab.node(0), name, values).await
    }
}
