//! The JSON Schema (draft 2020-12) of the configuration files, derived from the structs of their
//! tables. Editors use it. So do the check of a file, the digests, comparisons and `config explain`,
//! as a tree of [`Field`]s.
//!
//! A field of such a struct is one key. Its doc comment is the description. Attributes add the rest:
//!
//! - `#[schemars(extend("default" = "10s"))]`: the default. A table with the default `{}` has the
//!   defaults of its keys if the file omits it.
//! - `#[schemars(range(min = 1, max = 64))]`: the range of a number.
//! - `#[schemars(transform = Scope::Operational)]`: the [`Scope`], or a [`Mark`].

use schemars::{
    JsonSchema, Schema,
    generate::SchemaSettings,
    transform::{RecursiveTransform, Transform},
};
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use serde_json::{Value, json};
use toml::de::DeValue;

use super::scalar::{FORMAT, Format};

/// The keywords that this program adds to JSON Schema, besides [`FORMAT`].
pub(super) const REQUIRED: &str = "x-required";
const MARKS: &str = "x-marks";
const SCOPE: &str = "x-scope";

/// What a change of a key affects. It applies to the keys below it too.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(super) enum Scope {
    /// The digests that regions compare include the key.
    #[default]
    Policy,
    /// The key concerns only the region that sets it. Those digests do not include it.
    Operational,
}

/// A property of a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(super) enum Mark {
    /// The key identifies a table in its array, whose order has no meaning.
    Id,
    /// The key names a table of an array in comparisons. Several tables may have the same value.
    Label,
    /// The default is next to an SQLite database, and the same text in the file is not.
    BesideDatabase,
    /// The key is a machine setting: a node reads it from its own file when it starts, and no
    /// revision changes it.
    Machine,
    /// An invite copies the table to the new region, without the keys that name files.
    InInvite,
    /// The key belongs to one region, although an invite copies its table.
    NotInInvite,
    /// The copy for a stand-in has the table.
    InCopy,
    /// The copy for a stand-in lacks the key, although it has its table.
    NotInCopy,
}

/// A key of a table.
#[derive(Debug)]
pub(super) struct Field {
    pub(super) name: String,
    pub(super) kind: Kind,
    pub(super) description: String,
    pub(super) default: Option<Value>,
    pub(super) is_required: bool,
    pub(super) scope: Scope,
    pub(super) marks: Vec<Mark>,
}

/// The type of a value.
#[derive(Debug)]
pub(super) enum Kind {
    Choice(Vec<String>),
    /// One of these kinds. Each has another TOML type.
    Either(Vec<Self>),
    Flag,
    /// A whole number in this range, including both ends.
    Integer(u32, u32),
    List(Box<Self>),
    /// A table with arbitrary keys.
    Map(Box<Self>),
    Table(Vec<Field>),
    Text(Format),
}

pub(super) fn derive<T: JsonSchema>() -> Value {
    let settings =
        SchemaSettings::draft2020_12().with(|settings| settings.inline_subschemas = true);
    let generator = settings.with_transform(RecursiveTransform(normalise)).into_generator();
    generator.into_root_schema_for::<T>().to_value()
}

/// Gives each kind one form, and adds the limits that hold for all keys.
fn normalise(schema: &mut Schema) {
    let Some(members) = schema.as_object_mut() else { return };
    if let Some(Value::String(text)) = members.get_mut("description") {
        *text = text.replace('\n', " ");
    }
    // An enumeration with doc comments has a schema for each variant.
    if let Some(Value::Array(variants)) = members.remove("oneOf") {
        let names = variants.iter().filter_map(|variant| variant.get("const"));
        members.insert("enum".to_owned(), names.cloned().collect());
    }
    if let Some(Value::Object(properties)) = members.get_mut("properties") {
        let mut required = Vec::new();
        for (name, property) in properties {
            let flag = property.as_object_mut().and_then(|property| property.remove(REQUIRED));
            required.extend((flag != Some(false.into())).then(|| name.clone()));
        }
        members.insert("required".to_owned(), required.into());
        members.insert("additionalProperties".to_owned(), false.into());
    }
    let is_plain = !members.contains_key("enum") && !members.contains_key(FORMAT);
    match members.get("type").and_then(Value::as_str) {
        Some("integer") => {
            members.remove("format");
            members.entry("maximum").or_insert_with(|| u32::MAX.into());
        }
        Some("string") if is_plain => members.append(Format::Text.schema().ensure_object()),
        _ => {}
    }
}

impl Transform for Scope {
    fn transform(&mut self, schema: &mut Schema) {
        schema.insert(SCOPE.to_owned(), json!(self));
    }
}

impl Transform for Mark {
    fn transform(&mut self, schema: &mut Schema) {
        if let Value::Array(marks) = schema.ensure_object().entry(MARKS).or_insert(json!([])) {
            marks.push(json!(self));
        }
    }
}

fn keyword<T: DeserializeOwned>(schema: &Value, name: &str) -> Option<T> {
    T::deserialize(schema.get(name)?).ok()
}

pub(super) fn fields(table: &Value) -> Vec<Field> {
    let required: Vec<String> = keyword(table, "required").unwrap_or_default();
    let field = |(name, schema): (&String, &Value)| Field {
        name: name.clone(),
        kind: Kind::new(schema),
        description: keyword(schema, "description").unwrap_or_default(),
        default: schema.get("default").cloned(),
        is_required: required.contains(name),
        scope: keyword(schema, SCOPE).unwrap_or_default(),
        marks: keyword(schema, MARKS).unwrap_or_default(),
    };
    table.get("properties").and_then(Value::as_object).into_iter().flatten().map(field).collect()
}

/// Returns the key with this name.
pub(super) fn find<'f>(fields: &'f [Field], name: &str) -> Option<&'f Field> {
    fields.iter().find(|field| field.name == name)
}

impl Kind {
    /// Reads a schema. One with an unknown form accepts no value.
    fn new(schema: &Value) -> Self {
        let inner = |name| Box::new(Self::new(schema.get(name).unwrap_or(&Value::Null)));
        let limit = |name| keyword(schema, name).unwrap_or_default();
        if let Some(names) = keyword(schema, "enum") {
            return Self::Choice(names);
        }
        match schema.get("type").and_then(Value::as_str) {
            Some("array") => Self::List(inner("items")),
            Some("boolean") => Self::Flag,
            Some("integer") => Self::Integer(limit("minimum"), limit("maximum")),
            Some("object") if schema.get("properties").is_some() => Self::Table(fields(schema)),
            Some("object") => Self::Map(inner("additionalProperties")),
            Some("string") => Self::Text(keyword(schema, FORMAT).unwrap_or(Format::Text)),
            _ => {
                let kinds = schema.get("anyOf").and_then(Value::as_array).into_iter().flatten();
                Self::Either(kinds.map(Self::new).collect())
            }
        }
    }

    /// Returns the keys of the table, if a value of this kind may be a table.
    pub(super) fn table(&self) -> Option<&[Field]> {
        if let Self::Either(kinds) = self {
            return kinds.iter().find_map(Self::table);
        }
        if let Self::Table(fields) = self { Some(fields) } else { None }
    }

    /// Returns the kind of the elements of an array, and otherwise this kind.
    pub(super) fn item(&self) -> &Self {
        if let Self::List(item) = self { item } else { self }
    }

    /// Returns the keys of the elements, if this kind is an array of tables.
    pub(super) fn tables(&self) -> Option<&[Field]> {
        if let Self::List(item) = self { item.table() } else { None }
    }

    /// Returns the format of a text, or of the texts in an array or a table with arbitrary keys.
    pub(super) fn format(&self) -> Option<Format> {
        if let Self::List(inner) | Self::Map(inner) = self {
            return inner.format();
        }
        if let Self::Text(format) = self { Some(*format) } else { None }
    }

    /// Returns this kind, or the alternative of it, that has the value's TOML type.
    pub(super) fn select(&self, value: &DeValue<'_>) -> Option<&Self> {
        let fits = match self {
            Self::Either(kinds) => return kinds.iter().find_map(|kind| kind.select(value)),
            Self::Text(Format::Date) => value.is_datetime(),
            Self::Choice(_) | Self::Text(_) => value.is_str(),
            Self::Flag => value.is_bool(),
            Self::Integer(..) => value.is_integer(),
            Self::List(_) => value.is_array(),
            Self::Map(_) | Self::Table(_) => value.is_table(),
        };
        fits.then_some(self)
    }

    /// Describes the kind in words, for messages and documentation.
    pub(super) fn describe(&self) -> String {
        match self {
            Self::Choice(names) => format!("one of \"{}\"", names.join("\", \"")),
            Self::Either(kinds) => {
                kinds.iter().map(Self::describe).collect::<Vec<_>>().join(", or ")
            }
            Self::Flag => "true or false".to_owned(),
            Self::Integer(min, max) => format!("a whole number from {min} to {max}"),
            Self::List(item) => format!("an array, each element {}", item.describe()),
            Self::Map(value) => format!("a table of names, each value {}", value.describe()),
            Self::Table(fields) => {
                let names: Vec<&str> = fields.iter().map(|field| field.name.as_str()).collect();
                format!("a table of {}", names.join(", "))
            }
            Self::Text(format) => format.describe().to_owned(),
        }
    }
}

/// Returns every key with its path, such as `client[].auth.subject`. A table precedes its keys. `NAME`
/// stands for an arbitrary key, as in `region.stand_ins.NAME.owner`.
pub(super) fn paths<'f>(fields: &'f [Field], prefix: &str) -> Vec<(String, &'f Field)> {
    let mut all = Vec::new();
    for field in fields {
        let brackets = if field.kind.tables().is_some() { "[]" } else { "" };
        let path = format!("{prefix}{}{brackets}", field.name);
        let inner = if let Kind::Map(value) = &field.kind {
            paths(value.table().unwrap_or_default(), &format!("{path}.NAME."))
        } else {
            paths(field.kind.item().table().unwrap_or_default(), &format!("{path}."))
        };
        all.push((path, field));
        all.extend(inner);
    }
    all
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::region_file::REGION;

    fn all() -> impl Iterator<Item = (String, &'static Field)> {
        paths(&REGION, "").into_iter()
    }

    #[test]
    fn every_key_has_a_description_a_known_kind_and_a_valid_default() {
        for (path, Field { kind, description, default, is_required, .. }) in all() {
            assert!(description.ends_with('.'), "{path}: {description}");
            assert!(!format!("{kind:?}").contains("Either([])"), "{path}");
            let Some(default) = default else { continue };
            let text = default.as_str().unwrap_or_default();
            let fits = match kind {
                Kind::Choice(names) => names.iter().any(|name| name == text),
                Kind::Flag => default.is_boolean(),
                Kind::Integer(min, max) => {
                    u32::deserialize(default).is_ok_and(|number| (*min..=*max).contains(&number))
                }
                Kind::Table(fields) => {
                    *default == json!({}) && fields.iter().all(|field| !field.is_required)
                }
                Kind::Text(format) => format.fault(text).is_none(),
                Kind::Either(_) | Kind::List(_) | Kind::Map(_) => false,
            };
            assert!(fits && !is_required, "{path} = {default}");
        }
    }

    /// A path in a plain text would be neither checked nor compared.
    #[test]
    fn keys_that_name_files_have_a_file_type() {
        for (path, field) in all().filter(|(_, field)| field.kind.format() == Some(Format::Text)) {
            let is_file = ["File with", "File in", "File or", "PEM"]
                .map(|phrase| field.description.contains(phrase));
            assert!(!path.ends_with("file") && !is_file.contains(&true), "{path}");
        }
    }

    /// A change of this list changes the digests of existing files.
    #[test]
    fn the_digests_leave_out_the_same_keys_in_every_release() {
        let with = |scope| {
            let keys = all().filter(|(_, field)| field.scope == scope);
            keys.map(|(path, _)| path).collect::<Vec<_>>().join(" ")
        };
        assert_eq!(
            with(Scope::Operational),
            "region.federation region.gateway region.max_rtt_ms region.ca region.witness \
             region.prefer_leader listen keys store cluster folders admin roles proxy audit status_list limits.connections \
             limits.requests_in_flight limits.cache_mib provider[].user_api provider[].ca_file \
             provider[].bearer_token_file provider[].introspection.secret_file \
             stand_in[]"
        );
    }
}
