//! Tests of a failover.
