//! Adds a region to the text of `federation.toml`. Comments and the order of the file remain. Every
//! region that adds the same region to the same file gets the same text, and so the same policy.

use std::ops::Range;

use exequatur_core::region::{RegionId, RegionNumber};
use exequatur_ledger::{IdentityKey, membership::NewRegion};
use toml::Value;

use super::{
    ConfigFile, Diagnostic, FederationSettings, Severity, SourceFile, compile_federation,
    diagnostic::Report,
    document,
    federation::{FederationFile, HomeTable},
};

/// The region whose node changes the file. The file may lack its number and its identity key.
#[derive(Clone, Copy, Debug)]
pub struct OwnRegion<'a> {
    /// The name of the region.
    pub name: &'a RegionId,
    /// The number of the region in the ledger.
    pub number: RegionNumber,
    /// The identity key of the region.
    pub identity: &'a IdentityKey,
}

/// The reason why a region cannot be added.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[expect(missing_docs, reason = "the messages explain the variants")]
pub enum NewRegionError {
    #[error("the federation has a region `{0}` already: choose another name")]
    Name(String),
    #[error("the number {number} belongs to `{region}`: choose another one with --number")]
    Number { number: RegionNumber, region: RegionId },
    #[error("the issuer `{issuer}` belongs to `{region}`: choose another one")]
    Issuer { issuer: String, region: String },
    #[error(
        "the identity key of the new region belongs to `{0}`: the new region needs keys of its \
         own, which `exequatur init` makes"
    )]
    Identity(RegionId),
    #[error("users with the value `{value}` belong to `{region}`: choose another one with --users")]
    Users { value: String, region: String },
    #[error("this command cannot change federation.toml: {0}")]
    Invalid(String),
}

/// A change of a part of a text.
struct Edit {
    range: Range<usize>,
    text: String,
}

/// Returns `federation.toml` with another region. The region has no identity key yet, and the
/// version of the file does not change, so the result is not a policy yet.
///
/// # Errors
/// The file has a region with the same name, number, issuer or users, or this function cannot
/// change it.
pub fn with_region(
    file: &SourceFile,
    own: OwnRegion<'_>,
    region: &NewRegion,
) -> Result<SourceFile, NewRegionError> {
    let settings = compiled(file)?;
    let root = &tables(file)?;
    check(&settings, root, own, region)?;
    let (text, here) = (file.text.as_str(), own.name.as_str());
    let written = settings.regions.get(own.name);
    let mut edits = Vec::new();
    if written.is_none_or(|written| written.number.is_none()) {
        edits.push(line_in(text, root, here, &format!("number       = {}", own.number))?);
    }
    if written.is_none_or(|written| written.identity.is_none()) {
        edits.push(line_in(text, root, here, &identity_line(own.identity))?);
    }
    edits.extend(homes(text, root, region)?);
    let mut text = applied(text, edits);
    if !text.ends_with('\n') {
        text.push('\n');
    }
    let NewRegion { name, number, jurisdiction, issuer, .. } = region;
    text.push_str(&format!(
        "\n[[region]]\nname         = {}\njurisdiction = {}\nissuer       = {}\n\
         number       = {number}\n",
        quoted(name),
        quoted(jurisdiction),
        quoted(issuer)
    ));
    let changed = SourceFile { name: file.name.clone(), text };
    compiled(&changed)?;
    Ok(changed)
}

/// Returns the policy that admits a region: the result of [`with_region`] with the identity key of
/// the region and the next version.
///
/// # Errors
/// Another region has the key, or the file has no such region without a key.
pub fn with_identity(
    file: &SourceFile,
    region: &str,
    identity: &IdentityKey,
) -> Result<SourceFile, NewRegionError> {
    let settings = compiled(file)?;
    let mut others = settings.regions.iter();
    if let Some((other, _)) = others.find(|(_, other)| other.identity == Some(*identity)) {
        return Err(NewRegionError::Identity(other.clone()));
    }
    let root = &tables(file)?;
    let edits = vec![
        line_in(&file.text, root, region, &identity_line(identity))?,
        next_version(&file.text, root, settings.policy.version)?,
    ];
    let changed = SourceFile { name: file.name.clone(), text: applied(&file.text, edits) };
    compiled(&changed)?;
    Ok(changed)
}

/// Returns whether a provider assigns users to a region.
#[must_use]
pub fn assigns_users(file: &SourceFile, region: &str) -> bool {
    let is_assigned = |home: &HomeTable| {
        home.fixed.as_str() == Some(region) || home.map.entries().any(|(_, to)| to.value == region)
    };
    tables(file).is_ok_and(|root| home_tables(&root).any(is_assigned))
}

fn compiled(file: &SourceFile) -> Result<FederationSettings, NewRegionError> {
    compile_federation(file).map_err(|findings| {
        let is_error = |finding: &&Diagnostic| finding.severity == Severity::Error;
        let first = findings.iter().find(is_error).map(ToString::to_string);
        NewRegionError::Invalid(first.unwrap_or_default())
    })
}

/// Checks that no other region has the name, the number or the issuer.
fn check(
    settings: &FederationSettings,
    root: &FederationFile,
    own: OwnRegion<'_>,
    region: &NewRegion,
) -> Result<(), NewRegionError> {
    let NewRegion { name, number, issuer, .. } = region;
    if settings.regions.keys().any(|known| known.as_str() == name) {
        return Err(NewRegionError::Name(name.clone()));
    }
    let taken = settings.region(*number).map(|(known, _)| known);
    if let Some(known) = taken.or_else(|| (own.number == *number).then_some(own.name)) {
        return Err(NewRegionError::Number { number: *number, region: known.clone() });
    }
    let mut others = root.region.items().iter();
    match others.find(|other| other.issuer.as_str() == Some(issuer.as_str())) {
        Some(other) => Err(NewRegionError::Issuer {
            issuer: issuer.clone(),
            region: other.name.as_str().unwrap_or_default().to_owned(),
        }),
        None => Ok(()),
    }
}

/// Gives the region its users at each provider whose tokens name the home region in a claim.
fn homes(
    text: &str,
    root: &FederationFile,
    region: &NewRegion,
) -> Result<Vec<Edit>, NewRegionError> {
    let mut edits = Vec::new();
    let (value, name) = (&region.users, &region.name);
    for map in home_tables(root).filter_map(|home| home.map.at()) {
        if let Some(other) = map.get(value) {
            let (value, region) = (value.clone(), other.value.clone());
            return Err(NewRegionError::Users { value, region });
        }
        let (start, entry) =
            (map.location.span.start, format!("{} = {}", quoted(value), quoted(name)));
        match text.as_bytes().get(start) {
            Some(b'{') => {
                let at = start + 1;
                edits.push(Edit { range: at..at, text: format!(" {entry},") });
            }
            Some(b'[') => edits.push(line_below(text, start, &entry)),
            // Such a table has no text of its own. The operator assigns the users.
            Some(_) | None => {}
        }
    }
    Ok(edits)
}

/// Inserts a line into the table of a region.
fn line_in(
    text: &str,
    root: &FederationFile,
    region: &str,
    line: &str,
) -> Result<Edit, NewRegionError> {
    let mut regions = root.region.items().iter();
    let found = regions.find(|table| table.name.as_str() == Some(region));
    let issuer = found.map(|table| &table.issuer.location.span);
    let missing = || NewRegionError::Invalid(format!("it has no region `{region}`"));
    Ok(line_below(text, issuer.ok_or_else(missing)?.end, line))
}

/// Writes the next version of the policy.
fn next_version(text: &str, root: &FederationFile, version: u64) -> Result<Edit, NewRegionError> {
    let next = version.saturating_add(1);
    let missing = || NewRegionError::Invalid("it has no table `federation`".to_owned());
    let table = root.federation.get().ok_or_else(missing)?;
    Ok(if table.version.is_set {
        Edit { range: table.version.location.span.clone(), text: next.to_string() }
    } else {
        line_below(text, table.name.location.span.end, &format!("version = {next}"))
    })
}

/// Inserts a line below the line with this byte.
fn line_below(text: &str, byte: usize, line: &str) -> Edit {
    let rest = text.get(byte..).and_then(|rest| rest.find('\n'));
    let end = rest.map_or(text.len(), |end| byte + end);
    Edit { range: end..end, text: format!("\n{line}") }
}

fn applied(text: &str, mut edits: Vec<Edit>) -> String {
    edits.sort_by_key(|edit| edit.range.start);
    let (mut changed, mut done) = (String::with_capacity(text.len()), 0);
    for Edit { range, text: new } in edits {
        changed.push_str(text.get(done..range.start).unwrap_or_default());
        changed.push_str(&new);
        done = range.end;
    }
    changed.push_str(text.get(done..).unwrap_or_default());
    changed
}

/// Returns the tables of the file with their locations.
fn tables(file: &SourceFile) -> Result<FederationFile, NewRegionError> {
    let read = document(file, ConfigFile::Federation, &mut Report::new(file));
    let (_, root) = read.ok_or_else(|| NewRegionError::Invalid("it is not valid".to_owned()))?;
    Ok(root.value)
}

fn home_tables(root: &FederationFile) -> impl Iterator<Item = &HomeTable> {
    root.upstream.items().iter().filter_map(|upstream| upstream.home_region.get())
}

fn identity_line(identity: &IdentityKey) -> String {
    format!("identity     = \"{identity}\"")
}

/// Returns a text as a TOML string. The text may come from another region.
fn quoted(text: &str) -> String {
    Value::String(text.to_owned()).to_string()
}

#[cfg(test)]
mod tests {
    use exequatur_core::fixed::FixedBytes;

    use super::*;

    /// The file of a region without others.
    const ONE: &str = "\
# A comment.
[federation]
name = \"example\"
max_rtt_ms = 20

[[region]]
name         = \"eu-central\"
jurisdiction = \"EU\"
issuer       = \"https://eu-central.id.example\" # another comment

[[upstream]]
name        = \"global\"
audience    = [\"https://exequatur.example\"]
home_region = { from = \"/region\", map = { eu = \"eu-central\" } }
";

    fn file(text: &str) -> SourceFile {
        SourceFile { name: "federation.toml".to_owned(), text: text.to_owned() }
    }

    /// An identity key. The bytes of a hash are a point on the curve for about every second number.
    fn identity(number: u8) -> IdentityKey {
        let mut keys = (0..=u8::MAX).map(|other| {
            let bytes = exequatur_verify::jose::sha256(&[number, other]);
            IdentityKey::Ed25519(FixedBytes(bytes))
        });
        keys.find(|key| key.to_public().is_ok()).unwrap()
    }

    fn region(name: &str, number: u16) -> NewRegion {
        NewRegion {
            name: name.to_owned(),
            number: RegionNumber::new(number).unwrap(),
            jurisdiction: "US".to_owned(),
            issuer: format!("https://{name}.id.example"),
            users: name.to_owned(),
        }
    }

    fn add(text: &str, region: &NewRegion) -> Result<String, NewRegionError> {
        let name = RegionId::new("eu-central").unwrap();
        let number = RegionNumber::new(1).unwrap();
        let own = OwnRegion { name: &name, number, identity: &identity(1) };
        with_region(&file(text), own, region).map(|file| file.text)
    }

    fn admit(text: &str, region: &str, key: u8) -> Result<String, NewRegionError> {
        with_identity(&file(text), region, &identity(key)).map(|file| file.text)
    }

    #[test]
    fn first_region_records_its_number_and_key() {
        let invited = add(ONE, &region("us-east", 2)).unwrap();
        let expected = format!(
            "{}\nnumber       = 1\nidentity     = \"{}\"{}\n[[region]]\nname         = \"us-east\"\n\
             jurisdiction = \"US\"\nissuer       = \"https://us-east.id.example\"\n\
             number       = 2\n",
            ONE.split_once("\n\n[[upstream]]").unwrap().0,
            identity(1),
            ONE.split_once("# another comment")
                .unwrap()
                .1
                .replace("map = { eu", "map = { \"us-east\" = \"us-east\", eu"),
        );
        assert_eq!(invited, expected);
        assert!(assigns_users(&file(&invited), "us-east"));
        let admitted = admit(&invited, "us-east", 2).unwrap();
        let settings = compile_federation(&file(&admitted)).unwrap();
        assert_eq!(settings.policy.version, 2);
        assert_eq!(settings.regions_table().unwrap().items().len(), 2);
        assert_eq!(admitted.matches("version = 2").count(), 1);

        // The second region adds the third one to the same text.
        let three = add(&admitted, &region("ap-southeast", 3)).unwrap();
        let three = admit(&three, "ap-southeast", 3).unwrap();
        let settings = compile_federation(&file(&three)).unwrap();
        assert_eq!((settings.policy.version, settings.regions.len()), (3, 3));
        assert_eq!(three.matches("identity ").count(), 3);
    }

    #[test]
    fn duplicate_values_of_another_region_are_refused() {
        let two = admit(&add(ONE, &region("us-east", 2)).unwrap(), "us-east", 2).unwrap();
        let third = || region("ap-southeast", 3);
        let name = |name: &str| RegionId::new(name).unwrap();
        for (region, refused) in [
            (region("us-east", 3), NewRegionError::Name("us-east".to_owned())),
            (
                region("ap-southeast", 2),
                NewRegionError::Number {
                    number: RegionNumber::new(2).unwrap(),
                    region: name("us-east"),
                },
            ),
            (
                NewRegion { issuer: "https://us-east.id.example".to_owned(), ..third() },
                NewRegionError::Issuer {
                    issuer: "https://us-east.id.example".to_owned(),
                    region: "us-east".to_owned(),
                },
            ),
            (
                NewRegion { users: "eu".to_owned(), ..third() },
                NewRegionError::Users { value: "eu".to_owned(), region: "eu-central".to_owned() },
            ),
        ] {
            assert_eq!(add(&two, &region), Err(refused));
        }
        let number = RegionNumber::new(1).unwrap();
        let own = Err(NewRegionError::Number { number, region: name("eu-central") });
        assert_eq!(add(ONE, &region("us-east", 1)), own, "the number is not in the file");
        let three = add(&two, &third()).unwrap();
        let key = Err(NewRegionError::Identity(name("us-east")));
        assert_eq!(admit(&three, "ap-southeast", 2), key);
    }

    #[test]
    fn foreign_text_cannot_inject_other_tables() {
        for issuer in ["https://a.example\"\nprefer_leader = true\n#", "not a URL", ""] {
            let region = NewRegion { issuer: issuer.to_owned(), ..region("us-east", 2) };
            let refused = add(ONE, &region);
            assert!(matches!(refused, Err(NewRegionError::Invalid(_))), "{refused:?}");
        }
        let two = add(ONE, &region("us-east", 2)).unwrap();
        let refused = admit(&admit(&two, "us-east", 2).unwrap(), "us-east", 3);
        assert!(matches!(refused, Err(NewRegionError::Invalid(_))), "a second key: {refused:?}");
    }

    #[test]
    fn unusual_file_layout_is_edited_or_refused() {
        let tables = ONE.replace(
            "home_region = { from = \"/region\", map = { eu = \"eu-central\" } }\n",
            "[upstream.home_region]\nfrom = \"/region\"\n[upstream.home_region.map]\n\
             eu = \"eu-central\"",
        );
        assert!(add(&tables, &region("us-east", 2)).unwrap().contains(
            "[upstream.home_region.map]\n\"us-east\" = \"us-east\"\neu = \"eu-central\"\n\n[[region]]"
        ));
        let fixed = ONE.replace(
            "{ from = \"/region\", map = { eu = \"eu-central\" } }",
            "{ fixed = \"eu-central\" }",
        );
        let fixed = add(&fixed, &region("us-east", 2)).unwrap();
        assert!(fixed.contains("{ fixed = \"eu-central\" }"));
        let assigned = |region| assigns_users(&file(&fixed), region);
        assert!(assigned("eu-central") && !assigned("us-east"));
        let (head, rest) = ONE.split_once("[[region]]").unwrap();
        let (_, upstream) = rest.split_once("[[upstream]]").unwrap();
        let inline = format!(
            "region = [{{ name = \"eu-central\", jurisdiction = \"EU\", issuer = \"https://a.example\" \
             }}]\n{head}[[upstream]]{upstream}"
        );
        let refused = add(&inline, &region("us-east", 2));
        assert!(matches!(refused, Err(NewRegionError::Invalid(_))), "{refused:?}");
    }
}
