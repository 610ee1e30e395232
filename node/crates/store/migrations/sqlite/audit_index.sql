-- The encrypted index by which a person's records are found. It is derived from the records, and 0.2.0
-- refuses a database with a further migration. So each node creates the table if it is missing.
--
-- `kind` 0: the lock of a log's index. Each change raises `revision`. A node works until `lease_until`.
-- `kind` 1: the head of a run, which covers the `records` before the record `seq`.
-- `kind` 2: a bucket of a run. `seq` is the run's first record plus the number of the bucket.
CREATE TABLE IF NOT EXISTS audit_index (
    log INTEGER NOT NULL,
    kind INTEGER NOT NULL,
    seq INTEGER NOT NULL,
    records INTEGER NOT NULL DEFAULT 0,
    revision INTEGER NOT NULL DEFAULT 0,
    lease_until INTEGER NOT NULL DEFAULT 0,
    sealed BLOB NOT NULL,
    PRIMARY KEY (log, kind, seq)
) STRICT
