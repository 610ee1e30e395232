"""The benchmarks of the gate: the rows that each must report, and their targets."""

import dataclasses


@dataclasses.dataclass(frozen=True)
class Row:
    """A member of a benchmark's JSON object."""

    key: str
    measure: str
    least: float | None = None
    most: float | None = None
    # Speed depends on the machine, so a missed target is only shown. The miss of a binding target fails the gate.
    is_binding: bool = False

    def misses(self, value):
        return (self.least is not None and value < self.least) or (self.most is not None and value > self.most)


@dataclasses.dataclass(frozen=True)
class Benchmark:
    title: str
    rows: list[Row]

    def judge(self, figures):
        for row in self.rows:
            value = figures.get(row.key)
            if not isinstance(value, int | float):
                return f"it has no number for `{row.key}`"
            if row.is_binding and row.misses(value):
                return f"`{row.key}` is {value:g}, which misses its target"
        return None


def none(key, measure):
    """Returns a row that counts errors, which no machine excuses."""
    return Row(key, measure, most=0, is_binding=True)


def federation(title, acknowledged_ms, visible_ms, revocations):
    rows = [
        Row("idle_rss_mib", "idle memory, MiB", most=64),
        Row(
            "introspection_foreign_per_s", "repeated introspections of another region's tokens, a second", least=20_000
        ),
        Row("acknowledged_p50_ms", "a single revocation at the leader, median, ms", most=acknowledged_ms),
        Row("visible_p99_ms", "from its answer until every region refuses the token, p99, ms", most=visible_ms),
        Row("http_per_s", "revocations a second", least=revocations),
        Row("failover_s", "from the leader's death to an acknowledged revocation, longest of five, s", most=5),
        Row("burst_events_per_s", "`account-disabled` events a second, in a burst of 10,000"),
        none("burst_lost", "tokens that are still accepted after that burst"),
    ]
    return Benchmark(title, rows)


def verifier_rows():
    for language, other in (("java", "Spring's decoder"), ("go", "go-oidc")):
        for algorithm in ("ES256", "RS256"):
            measure = f"our time over that of {other}, {algorithm}"
            yield Row(f"{language}_{algorithm}_new", f"{measure}, new tokens", most=1.2)
            yield Row(f"{language}_{algorithm}_repeated", f"{measure}, a repeated token")


BENCHMARKS = {
    "exchange": Benchmark(
        "Token exchange",
        [
            Row("idle_rss_mib", "idle memory, MiB", most=40),
            Row("ready_ms", "from a restart until ready, ms", most=300),
            Row("exchange_per_s", "exchanges a second"),
            Row("floor_per_s", "those of the floor"),
            Row("ratio", "exchanges over those of the floor", least=0.8),
            Row("p50_us", "median latency, µs"),
            Row("p99_us", "p99 latency, µs", most=10_000),
            Row("policy_ratio", "rate with twenty conditions, over that without", least=0.95),
            Row("policy_unique_ratio", "the same if they read a claim that always differs"),
            Row("shadow_ratio", "rate with `apply --shadow`, over that without", least=0.9),
            Row("cached_subject_per_s", "exchanges a second of one subject token"),
            Row("cached_subject_ratio", "the same over the floor's rate", least=1.6),
            Row("private_key_jwt_per_s", "exchanges a second with `private_key_jwt`"),
            Row("introspection_per_s", "introspections a second", least=25_000),
            Row("single_p50_us", "median latency with one connection, µs"),
            Row("fsync_p50_us", "a sync of the disk, µs"),
            Row("single_beyond_syncs_us", "that latency less 1.5 syncs, µs", most=180),
        ],
    ),
    "gateway": Benchmark(
        "A gateway with many users",
        [
            Row("many_per_s", "checks a second with 100,000 users"),
            Row("many_p50_us", "their median latency, µs"),
            Row("many_wal_bytes", "bytes in the write-ahead log for such a check"),
            Row("few_per_s", "checks a second with 1,000 users"),
            Row("peer_per_s", "checks a second of oauth2-proxy"),
            Row("many_to_base", "the rate with 100,000 users, over that of 0.3.0", least=8),
            Row("many_to_few", "the same over the rate with 1,000 users", least=0.8),
            Row("many_to_peer", "the same over the rate of oauth2-proxy", least=5),
            Row("bytes_per_user", "the node's memory above idle for a user, bytes", most=2_500),
            Row("regional_per_s", "checks a second of 100,000 regional tokens"),
            Row("regional_to_base", "those over the checks of 0.3.0", least=3),
            Row("records_per_user", "audit records for a user, with three machines and an `apply`", most=1.1),
            Row("warm_up_s", "until 100,000 users are in the cache, with the default limits, s"),
            Row("cached_p99_us", "p99 latency of users who are in the cache, µs"),
            Row("cached_filling_p99_us", "the same while the cache fills, µs"),
            none("renewal_failed_requests", "failed checks while tokens of 120 s are renewed, with the default limits"),
            Row("overfull_to_few", "the rate with twice the users that the cache holds, over that with 1,000"),
            Row("overfull_miss_percent", "checks that then cause an exchange, %"),
            Row("nginx_added_p50_us", "what the check adds to the median latency in nginx at half load, µs"),
            Row("nginx_added_p99_us", "what it adds to the p99 latency, µs"),
            Row("million_to_few", "the rate with a million users and a larger budget, over that with 1,000"),
            Row("million_bytes_per_user", "the node's memory above idle for each of them, bytes"),
            none("failed_requests", "checks that failed in any part"),
        ],
    ),
    "traces": Benchmark(
        "Traces",
        [
            Row("off_per_s", "exchanges a second without traces"),
            Row("control_ratio", "the second node without traces, over the first"),
            Row("one_in_100_ratio", "with spans for one request in a hundred, over those without", least=0.95),
            Row("one_in_100_hanging_ratio", "the same with a collector that never answers"),
            Row("all_ratio", "with spans for every request, over those without"),
        ],
    ),
    "keycloak": Benchmark(
        "Beside Keycloak",
        [
            Row("exchanges_per_s", "exchanges a second"),
            Row("keycloak_per_s", "those of Keycloak"),
            Row("exchange_ratio", "exchanges over Keycloak's", least=10),
            Row("keycloak_core_percent", "Keycloak's use of its core, %"),
            none("cache_hits", "subject tokens that the node found in its cache"),
            Row("rss_mib", "resident memory after these exchanges, without PostgreSQL, MiB"),
            Row("keycloak_rss_mib", "that of Keycloak, MiB"),
            Row("memory_ratio", "memory over Keycloak's", most=0.3),
            Row("refresh_ratio", "refreshes a second with `user_api`, over those without", least=0.9),
            Row("first_refreshes_per_s", "refreshes a second that wait for Keycloak"),
            Row("api_requests_per_user_period", "requests to the user API for each user and `cache_for`", most=1),
        ],
    ),
    "verifiers": Benchmark("Verifiers for Java and Go", list(verifier_rows())),
    "audit": Benchmark(
        "A large audit log",
        [
            Row("subject_report_large_s", "`subject report` for a person with 100 of 10 million records, s"),
            Row("subject_report_growth", "that time over the time in a log of 2 million records", most=2),
            Row("verify_s", "`audit verify` of the database on all cores, s"),
            Row("index_build_s", "from the node's start until it has read, anchored and indexed the log, s"),
            Row("record_bytes", "bytes of all tables for a record"),
            Row("subject_map_million_s", "`subject map` of a million ids, s", most=30),
        ],
    ),
    "store": Benchmark(
        "The database",
        [
            Row("sqlite_per_s", "exchanges a second with SQLite"),
            Row("postgres_per_s", "exchanges a second with PostgreSQL"),
            Row("distant_per_s", "the same with a round trip of 2 ms to PostgreSQL"),
            Row("distant_single_us", "median latency there with one connection, µs"),
            Row("three_machines_per_s", "exchanges a second of three machines that share all cores"),
            Row("sqlite_bytes", "bytes for a token in SQLite"),
            Row("postgres_bytes", "bytes for a token in PostgreSQL, at commit"),
            Row("wal_bytes", "bytes in its write-ahead log, at commit"),
            Row("postgres_rest_bytes", "bytes that remain once the token is deleted"),
            Row("wal_total_bytes", "bytes in the write-ahead log until then"),
            Row("postgres_cpu_us", "PostgreSQL's CPU time for a token until then, µs"),
            Row("million_live_mib", "a node's memory for a million live tokens, MiB"),
        ],
    ),
    "apply": Benchmark(
        "Changes",
        [
            Row("applies", "applies"),
            Row("requests", "exchanges meanwhile"),
            none("failed_requests", "exchanges that failed"),
            Row("new_client_s", "until a new client has a token at every machine, longest, s", most=3),
            Row("plan_5000_clients_s", "a plan with 5,000 clients, s", most=5),
        ],
    ),
    "keys": Benchmark(
        "Keys",
        [
            Row("exchange_per_s", "exchanges a second with SoftHSM2, each signature verified", least=4_800),
            Row("softhsm_to_bare", "signatures of a node's pool, over those of a simple loop", least=0.95),
            Row("transit_per_s", "Vault's ES256 signatures a second for 64 callers, in batches"),
            Row("transit_batch_ratio", "those over single signatures", least=3),
            none("rotation_failed_requests", "failed requests while a signing key in SoftHSM2 is revoked"),
            none("transit_rotation_failed_requests", "the same with Vault"),
            none("transit_sealed_failed_requests", "failed revocations and introspections while Vault is sealed"),
        ],
    ),
    "federation": federation("The federation on loopback", None, 10, 8_000),
    # The targets are 1.1 round trips to the nearest region (70 ms), and 1.5 of the longest (220 ms) and 10 ms.
    "federation-wan": federation("The federation in a wide area", 77, 340, 5_000),
}


def figures_of(name, printed):
    """Returns the JSON object of a benchmark, with the rows that follow from others."""
    if name == "verifiers":
        key = "{language}_{algorithm}_{tokens}"
        ratios = {key.format(**row): row["ratio"]["median"] for row in printed["rows"]}
        return ratios | {"versions": printed["versions"]}
    if name == "exchange":
        return printed | {
            "cached_subject_ratio": round(printed["cached_subject_per_s"] / printed["floor_per_s"], 3),
            "single_beyond_syncs_us": printed["single_p50_us"] - 1.5 * printed["fsync_p50_us"],
        }
    return printed
