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

-- The headers and contents of the configuration's revisions, by the SHA-256 of their plaintext.
CREATE TABLE config_object (
    digest BYTEA NOT NULL PRIMARY KEY,
    sealed BYTEA NOT NULL
);

-- One row for each node's log: its writer, and the right edge of its tree. A log can continue another
-- one that has lost records. `timeline` is that of the PostgreSQL server on which the writer last
-- found all records, and null if the log has no writer. `claims` grows while the writer lives.
-- `loss_log` and `loss_seq` name the record in which another node says that the log may lack records.
CREATE TABLE audit_log (
    log BIGINT NOT NULL PRIMARY KEY,
    writer_epoch BIGINT NOT NULL,
    size BIGINT NOT NULL,
    frontier BYTEA NOT NULL,
    predecessor BIGINT,
    mac BYTEA,
    timeline BIGINT,
    claims BIGINT NOT NULL DEFAULT 0,
    loss_log BIGINT,
    loss_seq BIGINT
);

CREATE UNIQUE INDEX audit_log_predecessor ON audit_log (predecessor);

CREATE TABLE audit_record (
    log BIGINT NOT NULL,
    seq BIGINT NOT NULL,
    recorded_at BIGINT NOT NULL,
    record BYTEA NOT NULL,
    salt BYTEA NOT NULL,
    personal BYTEA,
    personal_salt BYTEA,
    personal_digest BYTEA NOT NULL,
    leaf BYTEA NOT NULL,
    PRIMARY KEY (log, seq),
    CHECK ((personal IS NULL) = (personal_salt IS NULL))
);

-- Finds the records with personal data without reading the erased ones.
CREATE INDEX audit_record_personal ON audit_record (log, recorded_at) WHERE personal IS NOT NULL;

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

-- The unexpired tokens of the region, with the attributes by which they can be revoked. Services that
-- verify offline see only status lists. When a person, a session, a client, a transfer rule or a key is
-- revoked, the indexes of its tokens are found here. `abroad` is 1 if other regions accept the token,
-- or tokens that were derived from it.
CREATE TABLE issued_token (
    expires_at BIGINT NOT NULL,
    list_id BIGINT NOT NULL,
    list_index BIGINT NOT NULL CHECK (list_index BETWEEN 0 AND 4294967295),
    trailer BYTEA NOT NULL,
    mac BYTEA NOT NULL,
    kid BYTEA,
    abroad BIGINT NOT NULL,
    PRIMARY KEY (expires_at, list_id, list_index)
);

-- Finds the tokens that a revocation ends without reading all of them. A search key is a part of the
-- digest of a token's person or session, or the status list entry of a token from which it was derived.
CREATE TABLE issued_token_search (
    expires_at BIGINT NOT NULL,
    list_id BIGINT NOT NULL,
    list_index BIGINT NOT NULL,
    search_key BIGINT NOT NULL,
    PRIMARY KEY (expires_at, list_id, list_index, search_key)
);

CREATE INDEX issued_token_search_key ON issued_token_search (search_key);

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
