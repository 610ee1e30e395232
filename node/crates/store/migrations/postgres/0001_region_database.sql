-- The database of one region: its audit logs, single-use values, revocations on their way to the
-- federation, status lists and issued tokens. Times are seconds since 1970. Unsigned 64-bit numbers
-- are stored as the signed integer with the same bits. A released migration never changes: add
-- another file.
--
-- A column `mac` authenticates its row with a key of the region, and so do the last 16 bytes of a
-- note. Checks keep the keys of rows readable, so that a node can read past a forged one.

-- One row: the region that the database belongs to, and the latest epoch of the federation for which
-- the region sent revocations again. Its nodes follow into an epoch one after the other, and only the
-- first one does this.
CREATE TABLE region (
    id BIGINT NOT NULL PRIMARY KEY CHECK (id = 1),
    name TEXT NOT NULL,
    epoch BIGINT NOT NULL DEFAULT 0
);

-- The nodes of the region, by which its machines find each other. The region's identity key signs each
-- document. The document of a node that was removed is empty, and is never replaced.
CREATE TABLE registration (
    node BIGINT NOT NULL PRIMARY KEY,
    document BYTEA NOT NULL
);

-- Small values that all nodes of the region read: the revision of the configuration in force, and
-- what each machine has loaded. A value is replaced only by a node that has read it.
CREATE TABLE region_note (
    name BYTEA NOT NULL PRIMARY KEY,
    revision BIGINT NOT NULL CHECK (revision > 0),
    value BYTEA NOT NULL
);

-- The region's secrets, sealed by its key store. Each change adds a row with all of them.
CREATE TABLE sealed_secrets (
    generation BIGINT NOT NULL PRIMARY KEY CHECK (generation > 0),
    sealed BYTEA NOT NULL
);

-- The headers and contents of the configuration's revisions, by the SHA-256 of their plaintext.
CREATE TABLE config_object (
    digest BYTEA NOT NULL PRIMARY KEY,
    sealed BYTEA NOT NULL
);

-- One row for each node's log: its writer, and the right edge of its tree. A log can continue another
-- one that has lost records. `timeline` is that of the PostgreSQL server on which the writer last
-- found all records, and null if the log has no writer. `claims` grows while the writer lives, and
-- fences a batch that was sent before the last claim.
-- `loss_log` and `loss_seq` name the record in which another node says that the log may lack records.
-- `end_mac` authenticates `frontier`, and `mac` authenticates `predecessor`. `end_mac` is null before
-- the first batch, and after records that a halted writer has added to an end which nothing proves.
CREATE TABLE audit_log (
    log BIGINT NOT NULL PRIMARY KEY,
    writer_epoch BIGINT NOT NULL,
    size BIGINT NOT NULL,
    frontier BYTEA NOT NULL,
    end_mac BYTEA,
    predecessor BIGINT,
    mac BYTEA,
    timeline BIGINT,
    claims BIGINT NOT NULL DEFAULT 0,
    loss_log BIGINT,
    loss_seq BIGINT
);

CREATE UNIQUE INDEX audit_log_predecessor ON audit_log (predecessor);

-- The records of one batch, from `first_seq` on. They all belong to one tile of 256 records.
-- `entries`, `times` and `personal` have their public parts, recording times and personal parts.
-- `newest` is the latest of these times, and `personal_since` the earliest one of a personal part.
-- It leaves out records that were found to be held, and then `held` is the revision of the holds.
-- An erasure raises `revision`. `tip` is the beginning of the tree's root after the last record, and
-- `base` the right edge before the first one if that begins a tile.
--
-- `live` has the tokens of the batch until the last one has expired at `live_until`, with the
-- attributes by which they can be revoked. Nodes keep the tokens of all logs in memory.
CREATE TABLE audit_segment (
    log BIGINT NOT NULL,
    first_seq BIGINT NOT NULL CHECK (first_seq BETWEEN 0 AND 4611686018427387904),
    records BIGINT NOT NULL CHECK (records > 0 AND first_seq % 256 + records <= 256),
    revision BIGINT NOT NULL DEFAULT 0,
    tip BIGINT NOT NULL,
    newest BIGINT NOT NULL,
    personal_since BIGINT,
    held BIGINT,
    live_until BIGINT,
    base BYTEA,
    times BYTEA NOT NULL,
    live BYTEA,
    entries BYTEA NOT NULL,
    personal BYTEA,
    PRIMARY KEY (log, first_seq)
);

CREATE INDEX audit_segment_base ON audit_segment (log, first_seq) WHERE base IS NOT NULL;

CREATE INDEX audit_segment_held ON audit_segment (held) WHERE held IS NOT NULL;

CREATE INDEX audit_segment_live ON audit_segment (live_until) WHERE live_until IS NOT NULL;

CREATE INDEX audit_segment_personal ON audit_segment (personal_since) WHERE personal_since IS NOT NULL;

-- The records of 256 consecutive numbers, packed from their segments once the tokens have expired.
-- No request is older than `requests_since`, and no change older than the earlier of this and
-- `changes_since`, unless it is held. Deleted records leave `hashes`: their leaves, or the tile's root.
CREATE TABLE audit_tile (
    log BIGINT NOT NULL,
    first_seq BIGINT NOT NULL CHECK (first_seq BETWEEN 0 AND 4611686018427387904),
    records BIGINT NOT NULL CHECK (records = 256 AND first_seq % 256 = 0),
    revision BIGINT NOT NULL DEFAULT 0,
    tip BIGINT NOT NULL,
    newest BIGINT NOT NULL,
    personal_since BIGINT,
    requests_since BIGINT,
    changes_since BIGINT,
    held BIGINT,
    base BYTEA,
    hashes BYTEA,
    times BYTEA NOT NULL,
    entries BYTEA NOT NULL,
    personal BYTEA,
    PRIMARY KEY (log, first_seq)
);

CREATE INDEX audit_tile_personal ON audit_tile (personal_since) WHERE personal_since IS NOT NULL;

CREATE INDEX audit_tile_requests ON audit_tile (log, requests_since) WHERE requests_since IS NOT NULL;

CREATE INDEX audit_tile_changes ON audit_tile (log, changes_since) WHERE changes_since IS NOT NULL;

CREATE INDEX audit_tile_held ON audit_tile (held) WHERE held IS NOT NULL;

-- These values are compressed or encrypted already.
ALTER TABLE audit_segment ALTER COLUMN entries SET STORAGE EXTERNAL,
    ALTER COLUMN personal SET STORAGE EXTERNAL, ALTER COLUMN live SET STORAGE EXTERNAL;

ALTER TABLE audit_tile ALTER COLUMN entries SET STORAGE EXTERNAL,
    ALTER COLUMN personal SET STORAGE EXTERNAL, ALTER COLUMN hashes SET STORAGE EXTERNAL;

-- The encrypted index by which a person's records are found. It is derived from the records.
--
-- `kind` 0: the lock of a log's index. Each change raises `revision`. A node works until `lease_until`.
-- `kind` 1: the head of a run, which covers the `records` before the record `seq`.
-- `kind` 2: a bucket of a run. `seq` is the run's first record plus the number of the bucket.
CREATE TABLE audit_index (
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

-- Right edges of trees that were proposed as anchors. The next proof starts from the newest one that
-- the ledger contains. After a loss, the newest one that remains shows that the rest is unchanged.
CREATE TABLE audit_edge (
    log BIGINT NOT NULL,
    size BIGINT NOT NULL,
    frontier BYTEA NOT NULL,
    mac BYTEA NOT NULL,
    PRIMARY KEY (log, size)
);

-- Heads of audit logs that a majority of the witnesses has cosigned, as signed notes. The ledger has
-- only the newest one of each log.
CREATE TABLE final_head (
    log BIGINT NOT NULL,
    size BIGINT NOT NULL,
    anchored_at BIGINT NOT NULL,
    expires_at BIGINT NOT NULL,
    note BYTEA NOT NULL,
    PRIMARY KEY (log, size)
);

CREATE INDEX final_head_expires_at ON final_head (expires_at);

-- The position of each audit stream in each log of the region. The records before `next_seq` have
-- reached their destination.
CREATE TABLE audit_stream (
    stream BYTEA NOT NULL,
    log BIGINT NOT NULL,
    next_seq BIGINT NOT NULL CHECK (next_seq >= 0),
    mac BYTEA NOT NULL,
    PRIMARY KEY (stream, log)
);

-- How far archives, and the deletion of other regions' users' data, have come in each log. `counter`
-- says what `reached` counts, and `scope` for which archive or home region. `progress.rs` lists both.
CREATE TABLE audit_progress (
    counter BIGINT NOT NULL,
    scope BYTEA NOT NULL,
    log BIGINT NOT NULL,
    reached BIGINT NOT NULL CHECK (reached >= 0),
    mac BYTEA NOT NULL,
    PRIMARY KEY (counter, scope, log)
);

-- Values that may be used only once.
CREATE TABLE replay (
    key BYTEA NOT NULL PRIMARY KEY,
    expires_at BIGINT NOT NULL
);

CREATE INDEX replay_expiry ON replay (expires_at);

-- Revocations of this region on their way to the federation. A row contains a revocation without
-- personal data. `state` is 0 while it is pending, 1 once the ledger contains it, and 2 if it was
-- refused. The node that sends a row leases it for a while, so that another node can take over.
-- `changed` is the transaction that last changed the state. Nodes that share the outbox read only the
-- rows that changed since they last looked. A counter would not do: a transaction with a lower number
-- can commit after one with a higher number, and its rows would be missed.
CREATE TABLE outbox (
    receipt BYTEA NOT NULL CHECK (length(receipt) = 16),
    position BIGINT NOT NULL CHECK (position BETWEEN 0 AND 4294967295),
    revocation BYTEA NOT NULL,
    mac BYTEA NOT NULL,
    state BIGINT NOT NULL CHECK (state IN (0, 1, 2)),
    decided_at BIGINT,
    created_at BIGINT NOT NULL,
    expires_at BIGINT NOT NULL,
    lease_holder BIGINT NOT NULL,
    lease_until BIGINT NOT NULL,
    changed BIGINT NOT NULL DEFAULT pg_current_xact_id()::text::bigint,
    PRIMARY KEY (receipt, position)
);

-- Finds rows that are pending or were refused without reading the others.
CREATE INDEX outbox_open ON outbox (lease_until) WHERE state <> 1;

CREATE INDEX outbox_expiry ON outbox (expires_at);

CREATE INDEX outbox_changed ON outbox (changed, receipt, position);

-- `used_at` is the last time that a token received an index of the list, accurate to about a minute.
-- The list is published until the last of its tokens has certainly expired. `log` has their records.
CREATE TABLE status_list (
    list_id BIGINT NOT NULL PRIMARY KEY,
    log BIGINT NOT NULL,
    drawn_at BIGINT NOT NULL,
    used_at BIGINT NOT NULL,
    decoy_seed BYTEA NOT NULL,
    mac BYTEA NOT NULL
);

-- Data that tokens do not contain: all of an opaque token, the personal claims of a wrapped one. The
-- node encrypts it, and finds it by a digest.
CREATE TABLE stored_token (
    id BYTEA NOT NULL PRIMARY KEY,
    expires_at BIGINT NOT NULL,
    sealed BYTEA NOT NULL
);

CREATE INDEX stored_token_expires_at ON stored_token (expires_at);

-- One row as large as a few dozen records. Writing it again proves that the database has space.
CREATE TABLE proof_of_space (
    id BIGINT NOT NULL PRIMARY KEY CHECK (id = 1),
    filler BYTEA NOT NULL
);

-- A compressed row would take no space and prove nothing.
ALTER TABLE proof_of_space ALTER COLUMN filler SET STORAGE EXTERNAL;

-- Saves a batch. Nodes call it outside a transaction, so that a commit takes one round trip. Rows
-- arrive as one array for each column. If some keys of `unused` exist in `replay`, it saves nothing
-- and returns these keys. It raises EX002 if a later process has the log, and EX001 if anything else
-- about the log is not as the caller says.
--
-- Such a call holds no lock while it is on its way. It could arrive after its writer has given up,
-- and has found that the batch was not saved. That writer has claimed the log again before it looked,
-- so `own_claims` no longer matches.
CREATE FUNCTION append_1(
    own_log BIGINT, own_epoch BIGINT, own_claims BIGINT, own_server BIGINT,
    is_restoring BOOLEAN, proof_bytes INTEGER,
    base_size BIGINT, base_frontier BYTEA, next_size BIGINT, next_frontier BYTEA, next_end_mac BYTEA,
    replay_key BYTEA[], replay_expires_at BIGINT[], unused BYTEA[],
    segment_first_seq BIGINT[], segment_records BIGINT[], segment_base BYTEA[], segment_tip BIGINT[],
    segment_newest BIGINT[], segment_personal_since BIGINT[], segment_entries BYTEA[],
    segment_times BYTEA[], segment_personal BYTEA[], segment_live_until BIGINT[], segment_live BYTEA[],
    outbox_receipt BYTEA[], outbox_position BIGINT[], outbox_revocation BYTEA[], outbox_mac BYTEA[],
    outbox_created_at BIGINT[], outbox_expires_at BIGINT[], outbox_lease_holder BIGINT[],
    outbox_lease_until BIGINT[],
    stored_id BYTEA[], stored_expires_at BIGINT[], stored_sealed BYTEA[], taken_back BYTEA[]
) RETURNS BYTEA[] LANGUAGE plpgsql AS $$
DECLARE
    added BYTEA[];
    used BYTEA[];
    inserted BIGINT;
BEGIN
    IF cardinality(replay_key) > 0 THEN
        -- If another node is inserting the same key, this waits for the result. Keys are sorted, so
        -- two nodes cannot deadlock.
        WITH new_rows AS (
            INSERT INTO replay (key, expires_at) SELECT * FROM unnest(replay_key, replay_expires_at)
            ON CONFLICT DO NOTHING RETURNING key
        ) SELECT array_agg(key) INTO added FROM new_rows;
        IF coalesce(cardinality(added), 0) < cardinality(replay_key) THEN
            used := ARRAY(SELECT unnest(unused) EXCEPT SELECT unnest(added));
            IF cardinality(used) > 0 THEN
                DELETE FROM replay WHERE key = ANY(added);
                RETURN used;
            END IF;
        END IF;
    END IF;

    -- The row stays locked, so a claim or a takeover is before this batch or after it.
    UPDATE audit_log SET size = next_size, frontier = next_frontier,
        end_mac = coalesce(next_end_mac, CASE WHEN next_size = base_size THEN end_mac END)
    WHERE log = own_log AND writer_epoch = own_epoch AND claims = own_claims
        AND frontier = base_frontier
        AND coalesce((extract(epoch FROM pg_postmaster_start_time()) * 1e6)::bigint = own_server, true);
    IF NOT FOUND THEN
        IF EXISTS (SELECT FROM audit_log WHERE log = own_log AND writer_epoch > own_epoch) THEN
            RAISE SQLSTATE 'EX002' USING MESSAGE = 'another process writes this audit log';
        END IF;
        RAISE SQLSTATE 'EX001' USING MESSAGE = 'the audit log has changed since the node read it';
    END IF;

    IF is_restoring THEN
        -- Segments that have outlived the end of their log may have other borders.
        DELETE FROM audit_segment
        WHERE log = own_log AND first_seq >= base_size AND first_seq < next_size;
    END IF;
    INSERT INTO audit_segment (log, first_seq, records, base, tip, newest, personal_since, entries,
        times, personal, live_until, live)
    SELECT own_log, * FROM unnest(segment_first_seq, segment_records, segment_base, segment_tip,
        segment_newest, segment_personal_since, segment_entries, segment_times, segment_personal,
        segment_live_until, segment_live)
    ON CONFLICT DO NOTHING;
    GET DIAGNOSTICS inserted = ROW_COUNT;
    IF inserted < cardinality(segment_first_seq) THEN
        RAISE SQLSTATE 'EX001' USING MESSAGE = 'the audit log has records beyond its end';
    END IF;

    IF cardinality(outbox_receipt) > 0 THEN
        INSERT INTO outbox (state, receipt, position, revocation, mac, created_at, expires_at,
            lease_holder, lease_until)
        SELECT 0, * FROM unnest(outbox_receipt, outbox_position, outbox_revocation, outbox_mac,
            outbox_created_at, outbox_expires_at, outbox_lease_holder, outbox_lease_until)
        ON CONFLICT DO NOTHING;
        GET DIAGNOSTICS inserted = ROW_COUNT;
        IF inserted < cardinality(outbox_receipt) AND NOT is_restoring THEN
            RAISE unique_violation USING MESSAGE = 'a row of outbox exists already';
        END IF;
    END IF;

    IF cardinality(stored_id) > 0 THEN
        INSERT INTO stored_token (id, expires_at, sealed)
        SELECT * FROM unnest(stored_id, stored_expires_at, stored_sealed) ON CONFLICT DO NOTHING;
        GET DIAGNOSTICS inserted = ROW_COUNT;
        IF inserted < cardinality(stored_id) AND NOT is_restoring THEN
            RAISE unique_violation USING MESSAGE = 'a row of stored_token exists already';
        END IF;
    END IF;

    IF cardinality(taken_back) > 0 THEN
        DELETE FROM replay WHERE key = ANY(taken_back);
        DELETE FROM stored_token WHERE id = ANY(taken_back);
    END IF;

    IF proof_bytes > 0 THEN
        INSERT INTO proof_of_space (id, filler) VALUES (1, decode(repeat('00', proof_bytes), 'hex'))
        ON CONFLICT (id) DO UPDATE SET filler = excluded.filler;
    END IF;
    RETURN '{}';
END
$$;
