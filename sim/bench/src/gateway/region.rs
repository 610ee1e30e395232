//! A region with one resource, one gateway, and a PostgreSQL server of its own.

use std::{fmt::Write as _, path::Path};

use exequatur_dev::kit;
use exequatur_lab::{
    LabError,
    federation::{DrillLab, Setup},
    memory::resident_kib,
    postgres::PostgresServer,
    services::{ClientTable, EMAIL_RULE, RATE, ServiceTable},
};

use super::{
    Stage,
    checks::{ALLOWED, Checks, Throughput},
};
use crate::{
    machine::{self, NODE_CORE},
    store::WAL,
};

/// The lifetime of regional tokens in seconds, where none is to be renewed. The warm-up of a million
/// users fits into its first half, and the global tokens last longer.
const LONG_LIFETIME: u32 = 3_000;
/// The time for which a new node is left alone before its memory is read, in windows.
const CALM_WINDOWS: u32 = 4;

/// The table `[limits]` of a region.
#[derive(Clone, Copy)]
pub(super) struct Limits {
    /// The lifetime of tokens in seconds, or `None` for the default.
    pub(super) lifetime: Option<u32>,
    /// `true` if the rate limits are so high that they never apply.
    pub(super) has_raised_rates: bool,
    /// The budget of the cache, or `None` for the default.
    pub(super) cache_mib: Option<usize>,
}

pub(super) struct Region {
    pub(super) lab: DrillLab,
    database: PostgresServer,
}

/// What a region has used since its start, or for one check.
#[derive(Clone, Copy)]
pub(super) struct Usage {
    pub(super) wal_bytes: f64,
    /// The CPU time of the node.
    pub(super) cpu_us: f64,
}

impl Limits {
    pub(super) const DEFAULT: Self =
        Self { lifetime: None, has_raised_rates: false, cache_mib: None };
    /// The limits with which a node shows its capacity.
    pub(super) const RAISED: Self =
        Self { lifetime: Some(LONG_LIFETIME), has_raised_rates: true, cache_mib: None };

    fn to_toml(self) -> Result<String, LabError> {
        let mut table = "\n[limits]\n".to_owned();
        if let Some(seconds) = self.lifetime {
            writeln!(table, "access_token_ttl = \"{seconds}s\"")?;
        }
        if let Some(mib) = self.cache_mib {
            writeln!(table, "cache_mib = {mib}")?;
        }
        if self.has_raised_rates {
            writeln!(table, "rate = {RATE}\ncheck_rate = {RATE}")?;
        }
        Ok(table)
    }
}

impl Region {
    /// Starts one node of the measured program on the node's core.
    pub(super) async fn start(stage: &Stage<'_>, limits: Limits) -> Result<Self, LabError> {
        let setup = Setup { core: Some(NODE_CORE), ..Setup::default() };
        Self::start_with(stage, measured_program(stage)?, limits, setup).await
    }

    /// Starts one node of a program. `setup` says where it runs.
    pub(super) async fn start_with(
        stage: &Stage<'_>,
        program: &Path,
        limits: Limits,
        setup: Setup,
    ) -> Result<Self, LabError> {
        let parties = &stage.run.parties;
        let id = parties.client.id();
        let service = ServiceTable::orders(id);
        let gateway = ClientTable::with_secret(id, parties.client.hash());
        let database = PostgresServer::start_durable()?;
        let setup = Setup {
            database: Some(database.url()),
            tables: Some(format!("{}{EMAIL_RULE}{service}{gateway}", limits.to_toml()?)),
            keep_files: stage.run.keep_files,
            ..setup
        };
        let mut lab = DrillLab::form(program, &setup, parties)?;
        lab.start_all().await?;
        Ok(Self { lab, database })
    }

    /// Returns the checks of these users at the first node.
    pub(super) fn checks<'a>(&self, stage: &'a Stage<'_>, requests: &'a [Vec<u8>]) -> Checks<'a> {
        Checks { place: self.lab.public(0), requests, expected: ALLOWED, failures: &stage.failures }
    }

    pub(super) async fn restart(&mut self) -> Result<(), LabError> {
        self.lab.stop(0).await?;
        self.lab.start(0)?;
        self.lab.ready(0).await.map(drop)
    }

    /// Returns the resident memory of the first node, in bytes.
    pub(super) fn resident_bytes(&self) -> Result<f64, LabError> {
        let process = self.lab.process(0)?;
        let kib = resident_kib(process.id());
        Ok(kib.ok_or_else(|| format!("the node has ended:\n{}", process.log_end()))? as f64
            * 1_024.0)
    }

    /// Does the same for a node that has had no request, when its start is over.
    pub(super) async fn idle_bytes(&self, stage: &Stage<'_>) -> Result<f64, LabError> {
        tokio::time::sleep(stage.pace.window * CALM_WINDOWS).await;
        self.resident_bytes()
    }

    pub(super) fn usage(&self) -> Result<Usage, LabError> {
        let cpu_us = cpu_us(self.lab.process(0)?)?;
        Ok(Usage { wal_bytes: self.database.query(WAL)?.parse()?, cpu_us })
    }

    /// Returns what the region has used since `before`, for each of the answers meanwhile.
    pub(super) fn usage_per_check(
        &self,
        before: Usage,
        throughput: &Throughput,
    ) -> Result<Usage, LabError> {
        let now = self.usage()?;
        let answers = throughput.answers as f64;
        Ok(Usage {
            wal_bytes: (now.wal_bytes - before.wal_bytes) / answers,
            cpu_us: (now.cpu_us - before.cpu_us) / answers,
        })
    }

    /// Returns the sum of a metric over all machines.
    pub(super) async fn metric(&self, name: &str) -> Result<f64, LabError> {
        let mut sum = 0.0;
        for node in 0..self.lab.len() {
            sum += machine::metric(self.lab.node(node), name, &[]).await?;
        }
        Ok(sum)
    }

    /// Returns the number of audit records that all machines have written since their start.
    pub(super) async fn records(&self) -> Result<f64, LabError> {
        self.metric("exequatur_audit_records_total").await
    }
}

pub(super) fn measured_program<'a>(stage: &Stage<'a>) -> Result<&'a Path, LabError> {
    Ok(stage.run.programs.first().ok_or("there is no program to measure")?.as_path())
}

/// Returns the CPU time of a server so far.
pub(super) fn cpu_us(process: &kit::Process) -> Result<f64, LabError> {
    let seconds = machine::core_seconds(process.id());
    Ok(seconds.ok_or_else(|| format!("a server has ended:\n{}", process.log_end()))? * 1e6)
}
