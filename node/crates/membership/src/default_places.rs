//! Where an installed node on PostgreSQL keeps its ledger, if the region file does not say.
//!
//! The default of a region file is its own directory, but the installed service cannot write to
//! `/etc/exequatur`.

use std::path::Path;

use exequatur_platform::installation::{STATE, is_configuration};
use exequatur_policy::config::ClusterSettings;

/// Replaces the defaults of `cluster.directory` and `cluster.rollback_guard` with places in the state directory,
/// if `directory`, which has the region file, is that of the installed service.
pub fn place_installed(cluster: &mut ClusterSettings, directory: &Path) {
    if !is_configuration(directory) {
        return;
    }
    let paths = [
        (cluster.is_directory_unplaced, &mut cluster.directory),
        (cluster.is_guard_unplaced, &mut cluster.rollback_guard),
    ];
    for (is_unplaced, name) in paths {
        if is_unplaced {
            *name = format!("{STATE}/{name}");
        }
    }
}

#[cfg(test)]
mod tests {
    use exequatur_policy::config::{SourceFile, cluster_settings};

    use super::*;

    const POSTGRES: &str = "postgres://exequatur@localhost/exequatur";

    fn settings(url: &str, cluster: &str) -> ClusterSettings {
        let text = format!("[store]\nurl = '{url}'\n{cluster}");
        cluster_settings(&SourceFile { name: "region.toml".to_owned(), text }).unwrap()
    }

    /// Returns the directory and the rollback guard of an installed node.
    fn places(mut cluster: ClusterSettings) -> [String; 2] {
        place_installed(&mut cluster, Path::new("/etc/exequatur"));
        [cluster.directory, cluster.rollback_guard]
    }

    #[test]
    fn a_new_node_on_postgresql_uses_the_state_directory() {
        let expected = ["/var/lib/exequatur/cluster", "/var/lib/exequatur/cluster.rollback_guard"];
        assert_eq!(places(settings(POSTGRES, "")), expected);
    }

    #[test]
    fn places_that_the_file_selects_stay() {
        let named = settings(POSTGRES, "[cluster]\ndirectory = 'cluster'");
        assert_eq!(places(named), ["cluster", "/var/lib/exequatur/cluster.rollback_guard"]);
        let sqlite = settings("sqlite:/srv/region.db", "");
        assert_eq!(places(sqlite), ["/srv/cluster", "/srv/cluster.rollback_guard"]);
        let mut elsewhere = settings(POSTGRES, "");
        place_installed(&mut elsewhere, Path::new("/srv/eu"));
        assert_eq!(elsewhere.directory, "cluster");
    }
}
