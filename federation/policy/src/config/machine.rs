//! Machine settings: the keys of a region file that belong to one machine, such as addresses and
//! the place of the key store. A node reads them when it starts. All other keys come from the
//! [revision](crate::revision) in force.

use std::{
    collections::{BTreeMap, VecDeque},
    sync::LazyLock,
};

use toml_edit::{DocumentMut, Item, Table};

use super::{
    nesting::check_nesting,
    region_file::REGION,
    schema::{Field, Mark},
};

static MACHINE_KEYS: LazyLock<Vec<String>> = LazyLock::new(|| marked("", &REGION));

/// The part of a configuration that a key belongs to, which determines how a change takes effect.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ConfigPart {
    /// A machine setting, which a node reads when it starts.
    Machine,
    /// The content of a file that a node reads by itself, such as a provider's `jwks_file`.
    Reloaded,
    /// A key or a file of a revision.
    Revision,
}

/// The error for a text that is no region file. It does not quote the text, which may contain a
/// secret.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the region file is not valid TOML: `exequatur config check` shows where")]
pub struct MergeError;

/// Parses a region file that may come from a request, and that no compilation has seen yet.
fn parse(text: &str) -> Result<DocumentMut, MergeError> {
    check_nesting(text).map_err(|_| MergeError)?;
    text.parse().map_err(|_| MergeError)
}

/// Returns the dotted paths of the keys and tables that are machine settings.
#[must_use]
pub fn machine_keys() -> &'static [String] {
    &MACHINE_KEYS
}

fn marked(prefix: &str, fields: &[Field]) -> Vec<String> {
    let below = |field: &Field| {
        let path = format!("{prefix}{}", field.name);
        if field.marks.contains(&Mark::Machine) {
            return vec![path];
        }
        marked(&format!("{path}."), field.kind.table().unwrap_or_default())
    };
    fields.iter().flat_map(below).collect()
}

/// Returns the region file `revision` with the machine settings of the region file `machine`. All
/// other lines keep their comments and their order.
///
/// # Errors
/// One of the texts is not TOML, or has another value in place of a table.
pub fn with_machine_settings(revision: &str, machine: &str) -> Result<String, MergeError> {
    if revision == machine {
        return Ok(revision.to_owned());
    }
    let mut merged = parse(revision)?;
    let machine = parse(machine)?;
    for path in machine_keys() {
        let path: Vec<&str> = path.split('.').collect();
        let setting = path.iter().try_fold(machine.as_item(), |table, key| table.get(key));
        replace(merged.as_item_mut(), &path, setting)?;
    }
    Ok(merged.to_string())
}

/// The lines of a revision's region file, by the lines that they have after [`with_machine_settings`].
///
/// A node compiles the merged text, but an operator looks a line up in the file that was applied.
pub struct RevisionLines(Vec<Option<usize>>);

impl RevisionLines {
    /// Pairs the equal lines of both texts in their order.
    #[must_use]
    pub fn new(revision: &str, merged: &str) -> Self {
        let mut numbers = BTreeMap::<&str, VecDeque<usize>>::new();
        for (number, line) in (1..).zip(revision.lines()) {
            numbers.entry(line).or_default().push_back(number);
        }
        Self(merged.lines().map(|line| numbers.get_mut(line)?.pop_front()).collect())
    }

    /// Returns the number in the revision of a line of the merged text, both from 1. A line that only the
    /// machine's file has keeps its number.
    #[must_use]
    pub fn find(&self, merged: usize) -> usize {
        self.0.get(merged.saturating_sub(1)).copied().flatten().unwrap_or(merged)
    }
}

/// Returns the region file `earlier` with the `[roles]` of `in_force`, for a rollback. An operator rolls
/// back in a hurry, to undo something else, and must not bring back one who was removed since.
///
/// # Errors
/// One of the texts is not TOML.
pub fn keep_roles(earlier: &str, in_force: &str) -> Result<String, MergeError> {
    let mut merged = parse(earlier)?;
    replace(merged.as_item_mut(), &["roles"], parse(in_force)?.get("roles"))?;
    Ok(merged.to_string())
}

/// Returns the region file `earlier` with exactly the `[[never]]` tables of `in_force`, for a rollback. The
/// earlier revision may be from before a guarantee was given.
///
/// # Errors
/// One of the texts is not TOML.
pub fn keep_guarantees(earlier: &str, in_force: &str) -> Result<String, MergeError> {
    with_never_tables(earlier, never_tables(in_force)?)
}

/// Returns the region file `text` with those `[[never]]` tables of `base` added that have these positions.
///
/// # Errors
/// One of the texts is not TOML.
pub fn add_guarantees(text: &str, base: &str, positions: &[usize]) -> Result<String, MergeError> {
    let mut tables = never_tables(text)?;
    let of_base = never_tables(base)?;
    tables.extend(positions.iter().filter_map(|position| of_base.get(*position).cloned()));
    with_never_tables(text, tables)
}

/// Returns the `[[never]]` tables of a region file, also if it has them as an inline array.
fn never_tables(text: &str) -> Result<Vec<Table>, MergeError> {
    let mut document = parse(text)?;
    let tables = document.remove("never").and_then(|item| item.into_array_of_tables().ok());
    Ok(tables.into_iter().flatten().collect())
}

/// Returns a region file that ends with these `[[never]]` tables, and has no others.
fn with_never_tables(text: &str, mut tables: Vec<Table>) -> Result<String, MergeError> {
    let mut document = parse(text)?;
    document.remove("never");
    // A table is written at its position in the file that it comes from, which would mix the tables of
    // two files. Tables with equal positions keep their order.
    for table in &mut tables {
        table.set_position(Some(isize::MAX));
    }
    document.insert("never", Item::ArrayOfTables(tables.into_iter().collect()));
    Ok(document.to_string())
}

/// Replaces the value at a path below a table, or removes it.
pub(super) fn replace(
    table: &mut Item,
    path: &[&str],
    setting: Option<&Item>,
) -> Result<(), MergeError> {
    let (table, [key, rest @ ..]) = (table.as_table_like_mut().ok_or(MergeError)?, path) else {
        return Ok(());
    };
    if !rest.is_empty() {
        if setting.is_some() && !table.contains_key(key) {
            table.insert(key, Item::Table(Table::new()));
        }
        return table.get_mut(key).map_or(Ok(()), |table| replace(table, rest, setting));
    }
    let Some(mut setting) = setting.cloned() else {
        table.remove(key);
        return Ok(());
    };
    match (table.get_mut(key), &mut setting) {
        (Some(Item::Table(old)), Item::Table(new)) => {
            new.set_position(old.position());
            std::mem::swap(old, new);
        }
        (Some(Item::Value(old)), Item::Value(new)) => std::mem::swap(old, new),
        _ => drop(table.insert(key, setting)),
    }
    Ok(())
}

impl ConfigPart {
    /// Returns the part of the key with this path.
    #[must_use]
    pub fn from_key(key: &str) -> Self {
        let is_below = |path: &String| {
            key.strip_prefix(path.as_str())
                .is_some_and(|rest| rest.is_empty() || rest.starts_with('.'))
        };
        match key.strip_prefix("content of ").and_then(|rest| rest.split(' ').next()) {
            Some("file" | "ca_file") => Self::Revision,
            Some(_) => Self::Reloaded,
            None if machine_keys().iter().any(is_below) => Self::Machine,
            None => Self::Revision,
        }
    }
}

/// Returns whether a machine's file has a machine setting in `[limits]`.
#[must_use]
pub fn sets_machine_limits(machine: &str) -> bool {
    with_machine_settings("", machine).is_ok_and(|settings| with_limits_table(&settings).is_none())
}

/// Returns a region file with an empty table `[limits]` added, or `None` if it has that table.
///
/// `[limits]` is the only table of the policy that also has machine settings. The policy's digest leaves
/// these out, but not the table that they bring with them, and the digests of stored revisions must not
/// change. So if only some machines set limits, all agree on a revision's digest only if it has the table.
#[must_use]
pub fn with_limits_table(text: &str) -> Option<String> {
    let has_table = parse(text).ok()?.contains_key("limits");
    (!has_table).then(|| format!("{text}\n[limits]\n"))
}

#[cfg(test)]
mod tests {
    use super::*;

    const REVISION: &str = r#"# first line
[listen]
public = "192.0.2.1:8443" # this machine

[keys]
store        = "software"
software     = { file = "a", passphrase_file = "b" }
certificates = true

[[client]] # the gateway
id = "gateway"
[client.rate]
burst = 1
"#;

    fn values(text: &str) -> toml::Table {
        text.parse().unwrap()
    }

    #[test]
    fn machine_settings_are_the_documented_keys() {
        let expected = "listen keys.store keys.software keys.pkcs11 keys.transit keys.aws_kms \
                        keys.access_token.signing store cluster folders admin limits.connections \
                        limits.requests_in_flight limits.cache_mib";
        assert_eq!(machine_keys().join(" "), expected);
    }

    #[test]
    fn guarantees_are_kept_and_added_in_their_order_in_any_notation() {
        let table = |claim: &str| format!("[[never]]\nclaims = ['/{claim}']\n");
        let file =
            |first: &str, second: &str| format!("{}{REVISION}{}", table(first), table(second));
        let inline = "never = [{ claims = ['/a'] }, { claims = ['/b'] }]\n";
        let forms = [REVISION.to_owned(), file("c", "d"), format!("{inline}{REVISION}")];
        for earlier in &forms {
            for in_force in &forms {
                let kept = keep_guarantees(earlier, in_force).unwrap();
                assert_eq!(values(&kept), values(in_force), "{kept}");
                assert!(kept.contains("[[client]] # the gateway"), "{kept}");
            }
        }
        let added = add_guarantees(&format!("{REVISION}{}", table("x")), &file("y", "z"), &[0]);
        assert_eq!(values(&added.unwrap()), values(&file("x", "y")));
    }

    #[test]
    fn equal_machine_settings_leave_the_text_as_it_is() {
        let machine = REVISION.replace("gateway", "other").replace("true", "false");
        assert_eq!(with_machine_settings(REVISION, &machine).unwrap(), REVISION);
    }

    #[test]
    fn machine_settings_are_replaced_added_and_removed_in_any_notation() {
        let machine = r#"
            limits = { connections = 5, access_token_ttl = "1m" }
            cluster.directory = "here"
            [keys]
            store = "pkcs11"
            [keys.pkcs11]
            slot = "one"
            [listen.tls]
            certificate = "c"
        "#;
        let expected = r#"
            listen.tls.certificate = "c"
            keys = { store = "pkcs11", pkcs11.slot = "one", certificates = true }
            cluster.directory = "here"
            limits.connections = 5
            client = [{ id = "gateway", rate.burst = 1 }]
        "#;
        let merged = with_machine_settings(REVISION, machine).unwrap();
        assert_eq!(values(&merged), values(expected), "{merged}");
        assert!(merged.contains("[[client]] # the gateway"), "{merged}");
        let back = with_machine_settings(expected, REVISION).unwrap();
        assert_eq!(values(&back)["keys"], values(REVISION)["keys"], "{back}");
    }
}
