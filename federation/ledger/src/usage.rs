//! Reports how full the tables of the ledger are, so that operators notice it before a command is
//! refused.

use exequatur_core::region::RegionNumber;

use super::{
    Ledger, NODES_MAX, ROWS_PER_SHARD_MAX, SHARDS, key_room::KEYS_REMEDY, rules, state::Owner,
};

/// The usage of a table, in percent, at which operators are warned. A sharded table refuses rows as
/// soon as one shard is full, which is somewhat before the whole table is.
const PERCENT_WARNED: u64 = 70;

/// The remedy for tables of revocations.
const EXPIRES: &str = "a row is removed an hour after its revocation ends. Find out in \
                       `exequatur audit show` who revokes so much";

/// The number of rows in a table.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TableUsage {
    /// The name of the table.
    pub table: &'static str,
    /// The region whose rows are counted, or `None` if all regions share the table.
    pub region: Option<RegionNumber>,
    /// The number of rows.
    pub rows: u64,
    /// The maximum number of rows.
    pub limit: u64,
    /// What an operator can do for more room.
    pub remedy: &'static str,
}

impl TableUsage {
    const fn new(table: &'static str, region: RegionNumber, rows: usize, limit: usize) -> Self {
        Self {
            table,
            region: Some(region),
            rows: rows as u64,
            limit: limit as u64,
            remedy: EXPIRES,
        }
    }

    /// Returns the share of the table that is full, in percent.
    #[must_use]
    pub const fn percent(&self) -> u64 {
        match self.rows.saturating_mul(100).checked_div(self.limit) {
            Some(percent) => percent,
            None => 100,
        }
    }

    /// Returns whether the usage has reached the threshold for a warning.
    #[must_use]
    pub const fn is_high(&self) -> bool {
        self.percent() >= PERCENT_WARNED
    }
}

impl Ledger {
    /// Returns the usage of every table that has a limit, by region.
    #[must_use]
    pub fn table_usage(&self) -> Vec<TableUsage> {
        let parts = usize::from(SHARDS) * ROWS_PER_SHARD_MAX;
        let none = Owner::default();
        let mut tables = vec![TableUsage {
            table: "nodes",
            region: None,
            rows: self.members().count() as u64,
            limit: NODES_MAX as u64,
            remedy: "remove machines that are gone with `exequatur node remove`",
        }];
        for (region, _) in self.regions() {
            let owner = self.revocations(region).map_or(&none, |owner| &**owner);
            let keys = self.key_room(region);
            let logs = self.logs().filter(|(log, _)| log.region == region).count();
            let of = |table, rows, limit| TableUsage::new(table, region, rows, limit);
            tables.extend([
                TableUsage {
                    table: "tokens",
                    region: Some(region),
                    rows: owner.indexes,
                    limit: rules::INDEXES_PER_REGION_MAX,
                    remedy: EXPIRES,
                },
                of("lists", owner.lists.len(), parts),
                TableUsage {
                    table: "logouts",
                    region: Some(region),
                    rows: owner.ended_logins,
                    limit: rules::LOGOUTS_PER_REGION_MAX,
                    remedy: "with a shorter `lifetime_max` of the provider, new rows expire sooner",
                },
                of("sessions", owner.sessions.len(), parts),
                of("persons", owner.subjects.len(), parts),
                of("accounts", owner.accounts.len(), parts),
                of("clients", owner.clients.len(), rules::CLIENTS_PER_REGION_MAX),
                of("borders", owner.rules.len(), rules::RULES_PER_REGION_MAX),
                TableUsage { remedy: KEYS_REMEDY, ..of("keys", keys.rows, keys.limit) },
                TableUsage {
                    remedy: "no log is ever removed. Keep the state directory when a machine is \
                             replaced, because a node without it begins another log",
                    ..of("audit logs", logs, rules::LOGS_PER_REGION_MAX)
                },
            ]);

            let digests = self.state.regions.len() as u64;
            let (rows, room) = self.state.erasures.rows_and_room(region, digests);
            tables.push(TableUsage {
                table: "erasures",
                region: Some(region),
                rows,
                limit: rows + room,
                remedy: "a row is removed when it has expired, after 400 days or more, and every \
                         region has carried it out and holds nothing back. `exequatur status` \
                         shows which has not",
            });
        }
        tables
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The figures are those of `node/docs/reference/limits.md`.
    #[test]
    fn tables_of_revocations_hold_the_documented_rates() {
        let per_second = |rows: u64, hours: u64| {
            rows / (hours * 3_600 + u64::from(rules::PURGE_MARGIN.seconds()))
        };
        assert_eq!(per_second(rules::INDEXES_PER_REGION_MAX, 1), 577);
        // Providers leave a million rows to operators.
        let logouts = rules::LOGOUTS_PER_REGION_MAX - (1 << 20);
        assert_eq!(per_second(logouts, 25), 167);
        assert_eq!(per_second(logouts, rules::LOGOUT_HOURS_MAX.into()), 89);
    }

    #[test]
    fn table_usage_is_high_at_seventy_percent_of_the_limit() {
        let region = RegionNumber::new(1).unwrap();
        for (rows, limit, percent, high) in
            [(0, 10, 0, false), (699, 1_000, 69, false), (7, 10, 70, true), (11, 10, 110, true)]
        {
            let usage = TableUsage::new("keys", region, rows, limit);
            assert_eq!((usage.percent(), usage.is_high()), (percent, high), "{rows} of {limit}");
        }
    }
}
