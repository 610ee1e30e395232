//! Writes a region's consent to the terms of another one into its file.

use std::collections::BTreeSet;

use exequatur_core::region::RegionId;
use exequatur_policy::agreement::Terms;
use toml_edit::{
    Array, ArrayOfTables, DocumentMut, Item, Table, TableLike, TomlError, Value, value,
};

use crate::editor::Edit;

/// Returns the change that lets a region file consent to terms from `home`, or `None` if it does.
/// It only adds.
pub(super) fn edit(text: &str, home: &RegionId, terms: &Terms) -> Result<Option<Edit>, TomlError> {
    let mut document = text.parse::<DocumentMut>()?;
    let mut lines = String::new();
    let borders = || terms.borders.values();
    if terms.has_border() {
        let scopes = borders()
            .flat_map(|border| &border.scopes)
            .chain(terms.introspection.values().flatten());
        let lists = [
            ("purposes", borders().flat_map(|border| &border.purposes).collect()),
            ("claims", borders().flat_map(|border| border.claims.names()).collect()),
            ("scopes", scopes.collect()),
        ];
        lines += &extend(&mut document, "inbound_border", ("from", home.as_str()), &lists);
    }
    if terms.stand_in.is_some() {
        lines += &extend(&mut document, "stand_in", ("region", home.as_str()), &[]);
    }
    let grant = "jwt-bearer".to_owned();
    for client in borders().flat_map(|border| border.clients.values()) {
        // Another region's proposal creates no client.
        if find(&mut document, "client", ("id", client)).is_some() {
            lines +=
                &extend(&mut document, "client", ("id", client), &[("grants", [&grant].into())]);
        }
    }
    Ok((!lines.is_empty()).then(|| Edit {
        file: None,
        text: document.to_string(),
        lines,
        new_file: None,
    }))
}

/// Returns the table of an array in which a key has a value.
fn find<'d>(
    document: &'d mut DocumentMut,
    name: &str,
    (key, id): (&str, &str),
) -> Option<&'d mut dyn TableLike> {
    let tables = document.get(name)?;
    let mut all = (0..).map_while(|place: usize| tables.get(place));
    let place = all.position(|table| table.get(key).and_then(Item::as_str) == Some(id))?;
    document.get_mut(name)?.get_mut(place)?.as_table_like_mut()
}

/// Adds names to the lists of a table, and the table if it is missing. Returns the changed lines.
fn extend(
    document: &mut DocumentMut,
    name: &str,
    (key, id): (&str, &str),
    lists: &[(&str, BTreeSet<&String>)],
) -> String {
    let is_new = find(document, name, (key, id)).is_none();
    if is_new {
        let table = Table::from_iter([(key, id)]);
        match document.entry(name).or_insert_with(|| ArrayOfTables::new().into()) {
            Item::ArrayOfTables(tables) => tables.push(table),
            Item::Value(Value::Array(tables)) => tables.push(table.into_inline_table()),
            Item::None | Item::Table(_) | Item::Value(_) => {}
        }
    }
    let (Some(table), mut lines) = (find(document, name, (key, id)), Vec::new()) else {
        return String::new();
    };
    for (list, names) in lists.iter().filter(|(_, names)| !names.is_empty()) {
        let Some(array) = table.entry(list).or_insert_with(|| value(Array::new())).as_array_mut()
        else {
            continue;
        };
        let missing: Vec<_> = names
            .iter()
            .filter(|name| !array.iter().any(|known| known.as_str() == Some(name)))
            .collect();
        missing.iter().for_each(|name| array.push(name.as_str()));
        if !missing.is_empty() {
            lines.push(format!(
                "{list} = {}\n",
                Array::from_iter(array.iter().filter_map(Value::as_str))
            ));
        }
    }
    if !is_new && lines.is_empty() {
        return String::new();
    }
    let remark = if is_new { "" } else { "    # this table exists: set these keys in it" };
    format!("[[{name}]]{remark}\n{key} = {}\n{}", Value::from(id), lines.concat())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn the_file_gains_what_it_lacks_and_keeps_the_rest() {
        let source = json!({"from": "/roles", "action": "keep", "definition": "0".repeat(64)});
        let border = json!({
            "clients": {"gateway": "ours", "other": "unknown"}, "purposes": ["support"],
            "claims": {"https://login.example": {"roles": [source]}},
            "scopes": [], "ttl": 300, "expires": 1, "legal_basis": "contract",
        });
        let stand_in = json!({"algorithms": ["RS256"]});
        let terms = json!({"borders": {"t": border}, "introspection": {"r": ["read"]}, "stand_in": stand_in});
        let terms: Terms = serde_json::from_value(terms).unwrap();
        let home = RegionId::new("eu").unwrap();
        let client = "[[client]] # kept\nid = \"ours\"\ngrants = [\"token-exchange\"]\n";
        for before in [
            "",
            "inbound_border = [{ from = \"eu\", purposes = [\"audit\"] }]\n",
            "inbound_border = []\n",
        ] {
            let Edit { text, lines, .. } =
                edit(&format!("{before}{client}"), &home, &terms).unwrap().unwrap();
            for part in [
                "# kept",
                "[\"token-exchange\", \"jwt-bearer\"]",
                "\"support\"]",
                "[\"read\"]",
                "[\"roles\"]",
            ] {
                assert!(text.contains(part), "{part} is missing in\n{text}");
            }
            assert!(!text.contains("RS256"), "a failover key needs no setting: {text}");
            assert_eq!(text.contains("audit"), before.contains("audit"));
            assert!(
                !text.contains("unknown") && lines.contains("[[stand_in]]\nregion = \"eu\"\n"),
                "{lines}"
            );
            assert!(edit(&text, &home, &terms).unwrap().is_none(), "{text}");
        }
    }
}
