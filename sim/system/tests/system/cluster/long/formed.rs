//! A federation without drift, and a region whose configuration has changed.

use exequatur_lab::cluster::{Plan, TestLab, wait_for};

#[test]
fn keys_sign_once_all_nodes_have_them() {
    let mut lab = TestLab::form(Plan::PRODUCT);
    lab.leader();
    for node in lab.running() {
        // Whatever is missing of keys and configurations is a warning.
        lab.status_when(node, "a federation without drift", |status| {
            status.applied > Some(1) && status.warnings.is_empty()
        });
    }
    // A region whose configuration is another says so.
    let node = 1;
    let mut next = lab.status(0).and_then(|status| status.applied).unwrap();
    lab.stop(node);
    lab.edit(node, |text| text.replace("[\"orders:read\"]", "[\"orders:read\", \"orders:write\"]"));
    lab.start(node);
    let announced = wait_for("the announcement of another configuration", || {
        // Entry after entry, since others follow it at once.
        let entry = lab.sites[0].exequatur(&["node", "debug", "entry", &next.to_string()]);
        if entry.code != Some(0) {
            return None;
        }
        next += 1;
        Some(entry.done()).filter(|entry| entry.contains("AnnounceConfig"))
    });
    assert!(announced.contains("  signed by region 2, node "), "{announced}");
    lab.finish();
}
