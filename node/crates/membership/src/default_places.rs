//! Where an installed node on PostgreSQL keeps its ledger, if the region file does not say.
//!
//! The default of a region file is its own directory, but the installed service cannot write to
//! `/etc/exequatur`. Release 0.2.0 used that folder nevertheless. A node that has files there keeps the
//! place: at another one it would have no ledger, or a rollback guard that reveals nothing.

use std::{fs, io::ErrorKind, path::Path};

use exequatur_platform::installation::{STATE, is_configuration};
use exequatur_policy::config::ClusterSettings;

/// Replaces the defaults of `cluster.directory` and `cluster.anchor` with places in the state directory,
/// if `directory`, which has the region file, is that of the installed service.
pub fn place_installed(cluster: &mut ClusterSettings, directory: &Path) {
    if is_configuration(directory) {
        move_unused_defaults(cluster, directory);
    }
}

fn move_unused_defaults(cluster: &mut ClusterSettings, directory: &Path) {
    let paths = [
        (cluster.is_directory_unplaced, &mut cluster.directory),
        (cluster.is_anchor_unplaced, &mut cluster.anchor),
    ];
    let unplaced: Vec<&mut String> =
        paths.into_iter().filter_map(|(is_unplaced, path)| is_unplaced.then_some(path)).collect();
    // What cannot be examined may exist.
    let is_absent = |name: &str| {
        fs::symlink_metadata(directory.join(name))
            .is_err_and(|error| error.kind() == ErrorKind::NotFound)
    };
    // Both move or neither does, so that a rollback guard still reveals a directory that was wiped.
    if unplaced.iter().all(|name| is_absent(name.as_str())) {
        for name in unplaced {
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

    /// Returns the directory and the rollback guard, if these files are next to the region file.
    fn places(mut cluster: ClusterSettings, existing: &[&str]) -> [String; 2] {
        let directory = tempfile::tempdir().unwrap();
        for name in existing {
            fs::write(directory.path().join(name), "").unwrap();
        }
        move_unused_defaults(&mut cluster, directory.path());
        [cluster.directory, cluster.anchor]
    }

    #[test]
    fn a_new_node_on_postgresql_uses_the_state_directory() {
        let expected = ["/var/lib/exequatur/cluster", "/var/lib/exequatur/cluster.anchor"];
        assert_eq!(places(settings(POSTGRES, ""), &[]), expected);
    }

    #[test]
    fn a_node_with_files_in_the_former_place_keeps_it() {
        for existing in ["cluster", "cluster.anchor"] {
            assert_eq!(places(settings(POSTGRES, ""), &[existing]), ["cluster", "cluster.anchor"]);
        }
    }

    #[test]
    fn places_that_the_file_selects_stay() {
        let named = settings(POSTGRES, "[cluster]\ndirectory = 'cluster'");
        assert_eq!(places(named, &[]), ["cluster", "/var/lib/exequatur/cluster.anchor"]);
        let sqlite = settings("sqlite:/srv/region.db", "");
        assert_eq!(places(sqlite, &[]), ["/srv/cluster", "/srv/cluster.anchor"]);
        let mut elsewhere = settings(POSTGRES, "");
        place_installed(&mut elsewhere, Path::new("/srv/eu"));
        assert_eq!(elsewhere.directory, "cluster");
    }
}
