-- The encrypted index by which a person's records are found. It is derived from the records, and 0.2.0
-- refuses a database with a further migration. So each node creates the table if it is missing.
--
-- `kind` 0: the lock of a log's index. Each change raises `revision`. A node works until `lease_until`.
-- `kind` 1: the head of a run, which covers the `records` before the record `seq`.
-- `kind` 2: a bucket of a run. `seq` is the run's first record plus the number of the bucket.
DO $$
BEGIN
    IF to_regclass('audit_index') IS NULL THEN
        -- IF NOT EXISTS alone fails if two nodes start at once.
        LOCK TABLE _sqlx_migrations IN SHARE ROW EXCLUSIVE MODE;
        CREATE TABLE IF NOT EXISTS audit_index (
            log BIGINT NOT NULL,
            kind BIGINT NOT NULL,
            seq BIGINT NOT NULL,
            records BIGINT NOT NULL DEFAULT 0,
            revision BIGINT NOT NULL DEFAULT 0,
            lease_until BIGINT NOT NULL DEFAULT 0,
            sealed BYTEA NOT NULL,
            PRIMARY KEY (log, kind, seq)
        );
        -- Two buckets fill a page, and a search reads them without a second lookup.
        ALTER TABLE audit_index ALTER COLUMN sealed SET STORAGE MAIN;
    END IF;
END
$$
