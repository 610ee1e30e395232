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
    id INTEGER NOT NULL PRIMARY KEY CHECK (id = 1),
    name TEXT NOT NULL,
    epoch INTEGER NOT NULL DEFAULT 0
) STRICT;

-- The nodes of the region, by which its machines find each other. The region's identity key signs each
-- document. The document of a node that was removed is empty, and is never replaced.
CREATE TABLE registration (
    node INTEGER NOT NULL PRIMARY KEY,
    document BLOB NOT NULL
) STRICT, WITHOUT ROWID;

-- Small values that all nodes of the region read: the revision of the configuration in force, and
-- what each machine has loaded. A value is replaced only by a node that has read it.
CREATE TABLE region_note (
    name BLOB NOT NULL PRIMARY KEY,
    revision INTEGER NOT NULL CHECK (revision > 0),
    value BLOB NOT NULL
) STRICT, WITHOUT ROWID;

-- The region's secrets, sealed by its key store. Each change adds a row with all of them.
CREATE TABLE sealed_secrets (
    generation INTEGER NOT NULL PRIMARY KEY CHECK (generation > 0),
    sealed BLOB NOT NULL
) STRICT;

-- The headers and contents of the configuration's revisions, by the SHA-256 of their plaintext.
CREATE TABLE config_object (
    digest BLOB NOT NULL PRIMARY KEY,
    sealed BLOB NOT NULL
) STRICT;

-- One row for each node's log: its writer, and the right edge of its tree. A log can continue another
-- one that has lost records. `timeline` is that of the PostgreSQL server on which the writer last
-- found all records, and null if the log has no writer. `claims` grows while the writer lives, and
-- fences a batch that was sent before the last claim.
-- `loss_log` and `loss_seq` name the record in which another node says that the log may lack records.
-- `end_mac` authenticates `frontier`, and `mac` authenticates `predecessor`. `end_mac` is null before
-- the first batch, and after records that a halted writer has added to an end which nothing proves.
CREATE TABLE audit_log (
    log INTEGER NOT NULL PRIMARY KEY,
    writer_epoch INTEGER NOT NULL,
    size INTEGER NOT NULL,
    frontier BLOB NOT NULL,
    end_mac BLOB,
    predecessor INTEGER,
    mac BLOB,
    timeline INTEGER,
    claims INTEGER NOT NULL DEFAULT 0,
    loss_log INTEGER,
    loss_seq INTEGER
) STRICT;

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
    log INTEGER NOT NULL,
    first_seq INTEGER NOT NULL CHECK (first_seq BETWEEN 0 AND 4611686018427387904),
    records INTEGER NOT NULL CHECK (records > 0 AND first_seq % 256 + records <= 256),
    revision INTEGER NOT NULL DEFAULT 0,
    tip INTEGER NOT NULL,
    newest INTEGER NOT NULL,
    personal_since INTEGER,
    held INTEGER,
    live_until INTEGER,
    base BLOB,
    times BLOB NOT NULL,
    live BLOB,
    entries BLOB NOT NULL,
    personal BLOB,
    PRIMARY KEY (log, first_seq)
) STRICT;

CREATE INDEX audit_segment_base ON audit_segment (log, first_seq) WHERE base IS NOT NULL;

CREATE INDEX audit_segment_held ON audit_segment (held) WHERE held IS NOT NULL;

CREATE INDEX audit_segment_live ON audit_segment (live_until) WHERE live_until IS NOT NULL;

CREATE INDEX audit_segment_personal ON audit_segment (personal_since) WHERE personal_since IS NOT NULL;

-- The records of 256 consecutive numbers, packed from their segments once the tokens have expired.
-- No request is older than `requests_since`, and no change older than the earlier of this and
-- `changes_since`, unless it is held. Deleted records leave `hashes`: their leaves, or the tile's root.
CREATE TABLE audit_tile (
    log INTEGER NOT NULL,
    first_seq INTEGER NOT NULL CHECK (first_seq BETWEEN 0 AND 4611686018427387904),
    records INTEGER NOT NULL CHECK (records = 256 AND first_seq % 256 = 0),
    revision INTEGER NOT NULL DEFAULT 0,
    tip INTEGER NOT NULL,
    newest INTEGER NOT NULL,
    personal_since INTEGER,
    requests_since INTEGER,
    changes_since INTEGER,
    held INTEGER,
    base BLOB,
    hashes BLOB,
    times BLOB NOT NULL,
    entries BLOB NOT NULL,
    personal BLOB,
    PRIMARY KEY (log, first_seq)
) STRICT;

CREATE INDEX audit_tile_personal ON audit_tile (personal_since) WHERE personal_since IS NOT NULL;

CREATE INDEX audit_tile_requests ON audit_tile (log, requests_since) WHERE requests_since IS NOT NULL;

CREATE INDEX audit_tile_changes ON audit_tile (log, changes_since) WHERE changes_since IS NOT NULL;

CREATE INDEX audit_tile_held ON audit_tile (held) WHERE held IS NOT NULL;

-- The encrypted index by which a person's records are found. It is derived from the records.
--
-- `kind` 0: the lock of a log's index. Each change raises `revision`. A node works until `lease_until`.
-- `kind` 1: the head of a run, which covers the `records` before the record `seq`.
-- `kind` 2: a bucket of a run. `seq` is the run's first record plus the number of the bucket.
CREATE TABLE audit_index (
    log INTEGER NOT NULL,
    kind INTEGER NOT NULL,
    seq INTEGER NOT NULL,
    records INTEGER NOT NULL DEFAULT 0,
    revision INTEGER NOT NULL DEFAULT 0,
    lease_until INTEGER NOT NULL DEFAULT 0,
    sealed BLOB NOT NULL,
    PRIMARY KEY (log, kind, seq)
) STRICT;

-- Right edges of trees that were proposed as anchors. The next proof starts from the newest one that
-- the ledger contains. After a loss, the newest one that remains shows that the rest is unchanged.
CREATE TABLE audit_edge (
    log INTEGER NOT NULL,
    size INTEGER NOT NULL,
    frontier BLOB NOT NULL,
    mac BLOB NOT NULL,
    PRIMARY KEY (log, size)
) STRICT, WITHOUT ROWID;

-- Heads of audit logs that a majority of the witnesses has cosigned, as signed notes. The ledger has
-- only the newest one of each log.
CREATE TABLE final_head (
    log INTEGER NOT NULL,
    size INTEGER NOT NULL,
    anchored_at INTEGER NOT NULL,
    expires_at INTEGER NOT NULL,
    note BLOB NOT NULL,
    PRIMARY KEY (log, size)
) STRICT;

CREATE INDEX final_head_expires_at ON final_head (expires_at);

-- The position of each audit stream in each log of the region. The records before `next_seq` have
-- reached their destination.
CREATE TABLE audit_stream (
    stream BLOB NOT NULL,
    log INTEGER NOT NULL,
    next_seq INTEGER NOT NULL CHECK (next_seq >= 0),
    mac BLOB NOT NULL,
    PRIMARY KEY (stream, log)
) STRICT, WITHOUT ROWID;

-- How far archives, and the deletion of other regions' users' data, have come in each log. `counter`
-- says what `reached` counts, and `scope` for which archive or home region. `progress.rs` lists both.
CREATE TABLE audit_progress (
    counter INTEGER NOT NULL,
    scope BLOB NOT NULL,
    log INTEGER NOT NULL,
    reached INTEGER NOT NULL CHECK (reached >= 0),
    mac BLOB NOT NULL,
    PRIMARY KEY (counter, scope, log)
) STRICT, WITHOUT ROWID;

-- Values that may be used only once.
CREATE TABLE replay (
    key BLOB NOT NULL PRIMARY KEY,
    expires_at INTEGER NOT NULL
) STRICT, WITHOUT ROWID;

CREATE INDEX replay_expiry ON replay (expires_at);

-- Revocations of this region on their way to the federation. A row contains a revocation without
-- personal data. `state` is 0 while it is pending, 1 once the ledger contains it, and 2 if it was
-- refused. The node that sends a row leases it for a while, so that another node can take over.
-- `changed` is the number of the last change of the state. One process makes all changes, so their
-- numbers are in order.
CREATE TABLE outbox (
    receipt BLOB NOT NULL CHECK (length(receipt) = 16),
    position INTEGER NOT NULL CHECK (position BETWEEN 0 AND 4294967295),
    revocation BLOB NOT NULL,
    mac BLOB NOT NULL,
    state INTEGER NOT NULL CHECK (state IN (0, 1, 2)),
    decided_at INTEGER,
    created_at INTEGER NOT NULL,
    expires_at INTEGER NOT NULL,
    lease_holder INTEGER NOT NULL,
    lease_until INTEGER NOT NULL,
    changed INTEGER NOT NULL,
    PRIMARY KEY (receipt, position)
) STRICT, WITHOUT ROWID;

-- Finds rows that are pending or were refused without reading the others.
CREATE INDEX outbox_open ON outbox (lease_until) WHERE state <> 1;

CREATE INDEX outbox_expiry ON outbox (expires_at);

CREATE INDEX outbox_changed ON outbox (changed, receipt, position);

-- `used_at` is the last time that a token received an index of the list, accurate to about a minute.
-- The list is published until the last of its tokens has certainly expired. `log` has their records.
CREATE TABLE status_list (
    list_id INTEGER NOT NULL PRIMARY KEY,
    log INTEGER NOT NULL,
    drawn_at INTEGER NOT NULL,
    used_at INTEGER NOT NULL,
    decoy_seed BLOB NOT NULL,
    mac BLOB NOT NULL
) STRICT;

-- Data that tokens do not contain: all of an opaque token, the personal claims of a wrapped one. The
-- node encrypts it, and finds it by a digest. The table has row ids, so that its large rows are
-- appended, and only the small entries of the index are inserted at random places.
CREATE TABLE stored_token (
    id BLOB NOT NULL PRIMARY KEY,
    expires_at INTEGER NOT NULL,
    sealed BLOB NOT NULL
) STRICT;

CREATE INDEX stored_token_expires_at ON stored_token (expires_at);

-- One row as large as a few dozen records. Writing it again proves that the database has space.
CREATE TABLE proof_of_space (
    id INTEGER NOT NULL PRIMARY KEY CHECK (id = 1),
    filler BLOB NOT NULL
) STRICT;
