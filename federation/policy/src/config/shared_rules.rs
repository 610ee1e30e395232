//! Selects the tables of a region file that a new region needs too: the global identity providers
//! and the claim rules. Their text keeps its order and its comments.

use std::{collections::BTreeMap, ops::Range};

use toml::{
    Spanned,
    de::{DeTable, DeValue},
};
use toml_edit::{Array, DocumentMut, InlineTable, Item, TableLike, Value};

use super::{
    nesting::check_nesting,
    region_file::REGION,
    scalar::Format,
    schema::{Field, Mark, find, paths},
};

/// The places in the text of a region file.
struct Locations<'t> {
    text: &'t str,
    /// The start of each table header. The value is true for a shared table.
    headers: BTreeMap<usize, bool>,
    /// The names of the keys that belong to one region: its accounts at the provider and its files.
    own_keys: Vec<&'static str>,
    /// The keys with their values that belong to one region.
    own: Vec<Range<usize>>,
}

/// Returns the `[[provider]]` and `[[claim]]` tables of a region file, without the keys that belong
/// to that region.
#[must_use]
pub fn shared_rules(text: &str) -> String {
    // The text may be that of an invite, which no compilation has seen.
    if check_nesting(text).is_err() {
        return String::new();
    }
    let (parsed, _) = DeTable::parse_recoverable(text);
    let is_shared = |field: &Field| field.marks.contains(&Mark::InInvite);
    let is_own = |field: &&Field| {
        field.marks.contains(&Mark::NotInInvite)
            || matches!(field.kind.format(), Some(Format::File(_) | Format::PolicyFile))
    };
    let tables = REGION.iter().filter(|field| is_shared(field));
    let keys = tables.flat_map(|field| paths(field.kind.tables().unwrap_or_default(), ""));
    let own_keys = keys.map(|(_, key)| key).filter(is_own).map(|key| key.name.as_str()).collect();
    let mut locations = Locations { text, headers: BTreeMap::new(), own_keys, own: Vec::new() };
    for (key, value) in parsed.get_ref().iter() {
        locations.note(value, find(&REGION, key.get_ref()).is_some_and(is_shared));
    }
    let Locations { headers, own, .. } = locations;
    let starts: Vec<(usize, bool)> =
        headers.iter().map(|(start, is_shared)| (with_comment(text, *start), *is_shared)).collect();
    let ends = starts.iter().skip(1).map(|(start, _)| *start).chain([text.len()]);
    let shared = starts.iter().zip(ends).filter(|((_, is_shared), _)| *is_shared);
    let mut rules = String::new();
    for ((start, _), end) in shared {
        let mut at = *start;
        for line in text.get(*start..end).unwrap_or_default().split_inclusive('\n') {
            let next = at + line.len();
            if !own.iter().any(|key| key.start < next && at < key.end) {
                rules.push_str(line);
            }
            at = next;
        }
    }
    // A removed line can have contained the start of a text that hides another table.
    if rules.len() < text.len() { shared_rules(&rules) } else { rules }
}

/// Returns [shared rules](shared_rules) for the region whose users have this value in the first claim.
/// It has no users by further claims, and none of a provider whose `home_region` names no claim.
#[must_use]
pub fn with_users(rules: &str, value: &str) -> String {
    let Ok(mut rules) = rules.parse::<DocumentMut>() else { return String::new() };
    let providers = rules.get_mut("provider").and_then(Item::as_array_of_tables_mut);
    for provider in providers.into_iter().flat_map(|tables| tables.iter_mut()) {
        let home = provider.entry("home_region").or_insert_with(|| InlineTable::new().into());
        let Some(table) = home.as_table_like_mut() else { continue };
        let values = Array::from_iter(table.contains_key("from").then_some(value));
        table.insert("values", toml_edit::value(values));
        table.remove("missing");
        for claim in table.get_mut("otherwise").map(tables_of).unwrap_or_default() {
            claim.insert("values", toml_edit::value(Array::new()));
        }
        home.as_inline_table_mut().into_iter().for_each(InlineTable::fmt);
    }
    rules.to_string()
}

/// Returns the tables of an array, in either of the two ways to write it.
fn tables_of(array: &mut Item) -> Vec<&mut dyn TableLike> {
    let mut found: Vec<&mut dyn TableLike> = Vec::new();
    if let Item::ArrayOfTables(tables) = array {
        for table in tables.iter_mut() {
            found.push(table);
        }
    } else if let Item::Value(Value::Array(values)) = array {
        for table in values.iter_mut().filter_map(Value::as_inline_table_mut) {
            found.push(table);
        }
    }
    found
}

impl Locations<'_> {
    fn note(&mut self, value: &Spanned<DeValue<'_>>, is_shared: bool) {
        match value.get_ref() {
            DeValue::Table(table) => {
                let start = value.span().start;
                // An inline table begins with a brace.
                if self.text.as_bytes().get(start) == Some(&b'[') {
                    self.headers.insert(start, is_shared);
                }
                for (key, value) in table.iter() {
                    let name: &str = key.get_ref();
                    let is_own = self.own_keys.contains(&name);
                    if is_own {
                        self.own.push(key.span().start..value.span().end);
                    }
                    self.note(value, is_shared && !is_own);
                }
            }
            DeValue::Array(items) => items.iter().for_each(|item| self.note(item, is_shared)),
            DeValue::String(_)
            | DeValue::Integer(_)
            | DeValue::Float(_)
            | DeValue::Boolean(_)
            | DeValue::Datetime(_) => {}
        }
    }
}

/// Returns the start of the comment directly above a header, or of the header itself.
fn with_comment(text: &str, header: usize) -> usize {
    let above = text.get(..header).unwrap_or_default().split_inclusive('\n').rev();
    let comment = above.take_while(|line| line.trim_start().starts_with('#'));
    header - comment.map(str::len).sum::<usize>()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shared_rules_omit_region_specific_settings() {
        let region = "\
[region]
name = \"eu-central\"

# The staff.
[[provider]]
name   = \"global\"              # a comment
issuer = \"https://login.example.com\"
ca_file = \"ca.pem\"
logout_audience = [
    \"eu-central\",
]
profile = { subject = [\"/sub\"] }
[provider.introspection]
endpoint = \"https://login.example.com/introspect\"
secret_file = \"secret\"
[provider.acr]
order = [\"low\"]

# One service.
[[resource]]
id = \"https://api.example\"

[[claim]]
from   = \"/email\"
action = { coarsen = \"email-domain\" }

# [[claim]]
# from = \"/name\"

[[client]]
id = \"gateway\"
";
        let shared = "\
# The staff.
[[provider]]
name   = \"global\"              # a comment
issuer = \"https://login.example.com\"
profile = { subject = [\"/sub\"] }
[provider.acr]
order = [\"low\"]

[[claim]]
from   = \"/email\"
action = { coarsen = \"email-domain\" }

# [[claim]]
# from = \"/name\"

";
        assert_eq!(shared_rules(region), shared);
        assert_eq!(shared_rules("no TOML"), "");
    }

    #[test]
    fn an_invited_region_gets_the_further_claims_without_their_values() {
        let start = "[[provider]]\n[provider.home_region]\nfrom = '/region'\nvalues = ['eu']\n";
        let expected =
            "from = '/region'\nvalues = ['us']\notherwise = [{ from = '/c', values = [] }]";
        let expected = toml::Value::Table(expected.parse().unwrap());
        for further in [
            "missing = 'here'\notherwise = [{ from = '/c', values = ['DE'] }]\n",
            "[[provider.home_region.otherwise]]\nfrom = '/c'\nvalues = ['DE']\n",
        ] {
            let rules = with_users(&shared_rules(&format!("{start}{further}")), "us");
            let rules: toml::Table = rules.parse().unwrap();
            assert_eq!(rules["provider"][0]["home_region"], expected, "{further}");
        }
    }

    #[test]
    fn an_invite_cannot_hide_another_table() {
        let rules = "\
[[claim]]
from = \"/email\"
action = { ca_file = \"\", map = { a = \"\"\"
[[client]]
id = \"other\"
\"\"\" }, introspection = \"\" }
";
        assert_eq!(shared_rules(rules), "[[claim]]\nfrom = \"/email\"\n");
    }
}
