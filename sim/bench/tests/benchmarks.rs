//! Small runs of benchmarks, which show that they still work. The tests check no figure.

mod long {
    use std::process::Command;

    use exequatur_lab::built;
    use serde_json::Value;

    /// The benchmark itself fails unless each search finds the person's records, and each log verifies.
    #[test]
    fn nodes_anchor_search_and_verify_a_log_that_the_benchmark_has_filled() {
        let program = built::program("exequatur").unwrap();
        let mut command = Command::new(env!("CARGO_BIN_EXE_exequatur-bench"));
        command.args(["audit", "--only", "postgres", "--searches", "1"]);
        command.args(["--large", "30000", "--small", "20000", "--unpacked", "5000"]);
        command.args(["--people", "300", "--days", "10"]);
        let output =
            command.arg("--program").arg(&program).arg("--base").arg(&program).output().unwrap();
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        let rows: Value = serde_json::from_slice(&output.stdout).unwrap();
        for name in
            ["subject_report_ratio", "subject_report_growth", "verify_ratio", "record_bytes"]
        {
            assert!(rows[name].is_number(), "{name}: {rows}");
        }
        assert_eq!(rows.get("archive_ratio"), None);
    }

    /// The benchmark itself fails unless every check is allowed. The peer is left out, because it comes from
    /// conda-forge.
    #[test]
    fn every_part_of_the_gateway_benchmark_has_its_checks_allowed() {
        let program = built::program("exequatur").unwrap();
        let mut command = Command::new(env!("CARGO_BIN_EXE_exequatur-bench"));
        command.args(["gateway", "--users", "300", "--pairs", "3", "--window", "500"]);
        command.args(["--short-lifetime", "10"]);
        let output =
            command.arg("--program").arg(&program).arg("--base").arg(&program).output().unwrap();
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        let rows: Value = serde_json::from_slice(&output.stdout).unwrap();
        for name in ["bytes_per_user", "warm_up_s", "nginx_added_p50_us", "million_per_s"] {
            assert!(rows[name].is_number(), "{name}: {rows}");
        }
        assert!(rows["records_per_user"].as_f64().unwrap() >= 1.0, "{rows}");
        assert!(rows["overfull_users"].as_f64().unwrap() > 3.0, "{rows}");
    }

    /// The benchmark itself fails unless spans arrive at its collector.
    #[test]
    fn nodes_export_spans_to_the_collector_of_the_benchmark() {
        let program = built::program("exequatur").unwrap();
        let mut command = Command::new(env!("CARGO_BIN_EXE_exequatur-bench"));
        command.args(["traces", "--pairs", "3", "--window", "2000"]);
        let output = command.arg("--program").arg(program).output().unwrap();
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        let rows: Value = serde_json::from_slice(&output.stdout).unwrap();
        assert!(rows["one_in_100_ratio"].is_number(), "{rows}");
    }
}
