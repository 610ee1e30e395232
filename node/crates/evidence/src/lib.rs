//! A region's evidence: all that happens to an audit record after the writer in
//! [`exequatur_issuance::audit`] has saved it. No request for a token waits for this crate.
//!
//! In a running node:
//!
//! | module | purpose |
//! |---|---|
//! | [`anchors`] | puts signed tree heads of this node's log into the ledger |
//! | [`witness`] | cosigns the tree heads of other regions |
//! | [`checkpoints`] | saves cosigned tree heads for auditors, and reports when none arrive |
//! | [`key_history`] | keeps every public key that has signed or cosigned a log |
//! | [`heartbeat`] | records which logs the region has, and ends the log of a removed machine |
//! | [`recheck`] | the background pass: reads the logs again, and reports a change |
//! | [`streams`] | copies events to files and standard output, for log collectors |
//! | [`archives`] | copies the logs to a folder or a bucket |
//! | [`retention`] | deletes records after their periods, and keeps the legal holds |
//! | [`reading`] | reads the logs for the admin API, one operator at a time |
//!
//! In the command `exequatur audit`:
//!
//! | module | purpose |
//! |---|---|
//! | [`auditing`] | searches the logs in the database, and verifies them against their anchors |
//! | [`bundles`] | exports a period with its proofs, and verifies a bundle or an archive |
//! | [`report`] | counts the proven records of a bundle for auditors |
//! | [`statements`] | verifies what a region has signed about a drill or an incident |
//!
//! The formats and the pure rules are in [`exequatur_audit`] and [`exequatur_archive`]. The rows and
//! their proofs are in [`exequatur_store`].

pub mod anchors;
pub mod archives;
pub mod auditing;
pub mod bundles;
pub mod checkpoints;
pub mod heartbeat;
pub mod key_history;
#[cfg(test)]
mod no_names;
pub mod reading;
pub mod recheck;
pub mod report;
pub mod retention;
pub mod statements;
pub mod streams;
pub mod witness;
