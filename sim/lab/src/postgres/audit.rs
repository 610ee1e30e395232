//! Reads what nodes have saved on a server, without asking a node.

use std::io;

use exequatur_store::format;
use serde_json::Value;

use super::PostgresServer;

impl PostgresServer {
    /// Returns the public parts of the audit records of all logs, the older rows first.
    ///
    /// # Errors
    /// The server is not running, or a row cannot be read.
    pub fn audit_records(&self) -> io::Result<Vec<Value>> {
        let select = "SELECT encode(entries, 'hex') FROM (SELECT newest, first_seq, entries \
             FROM audit_tile UNION ALL SELECT newest, first_seq, entries FROM audit_segment) AS every \
             ORDER BY newest, first_seq";
        let records = self.decode(select, format::read_entries)?;
        records.iter().map(|sealed| Ok(serde_json::from_slice(&sealed.record)?)).collect()
    }

    fn decode<T>(&self, select: &str, read: fn(&[u8]) -> Option<Vec<T>>) -> io::Result<Vec<T>> {
        let mut all = Vec::new();
        for line in self.query(select)?.lines() {
            let values = hex::decode(line).ok().and_then(|column| read(&column));
            all.extend(values.ok_or_else(|| io::Error::other("a segment or a tile is malformed"))?);
        }
        Ok(all)
    }
}
