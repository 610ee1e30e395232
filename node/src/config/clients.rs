//! `exequatur config add-client` and `config rotate-secret`: edit a client in the region's files, and
//! apply the change, or print it for a repository. `config hash-secret` hashes a secret that exists.

use std::path::PathBuf;

use clap::Args;
use exequatur_admin_api::model::{ApplyOutcome, SecretUses};
use exequatur_core::time::Ttl;
use exequatur_exchange::authenticate::{SECRET_CHARS, check_secret};
use exequatur_membership::LoadedConfig;
use exequatur_platform::entropy::{Entropy, EntropyError, draw, draw_alphanumeric};
use exequatur_policy::{
    client::{ClientAuth, ClientId, SecretHash},
    config::{ClientSource, secret_hash_text},
};
use exequatur_server::admin::revisions::GetSecretUses;
use serde::Serialize;
use toml_edit::{Array, DocumentMut, InlineTable, Item, Table, value};
use zeroize::Zeroizing;

use crate::{
    CliError, Exit, Output,
    apply::{check_complete, write_outcome},
    editor::{Edit, EditArguments, Edited, Editor},
    in_force::Rules,
    operator::{confirm, note},
    output::format_duration,
    run::system_seams,
    token::read_secret,
};

/// The key with the hashes of a client's secrets.
const HASHES: &str = "secret_sha256";

#[derive(Debug, Args)]
#[command(after_help = "\
The client gets a new secret, which is shown once, unless it has keys. It is added to the revision in
force, and to the region file if that equals the revision. If the file is read-only, the command
prints the lines for it. If no node runs, it only changes the file.

If a pipeline applies the configuration, add --print, and commit the lines.

Examples:
  exequatur config add-client billing --resource https://orders.eu.example
  exequatur config add-client reports --resource orders --grant client-credentials --scope orders:read
  exequatur config add-client gateway --resource orders --jwks clients/gateway.jwks")]
pub(crate) struct AddClient {
    /// The client's id.
    #[arg(value_name = "CLIENT")]
    id: String,
    /// A resource that it may get tokens for, by `id` or `audience`. Can be repeated.
    #[arg(long = "resource", value_name = "RESOURCE")]
    resources: Vec<String>,
    /// A grant that it may use. Can be repeated. With a resource, the default is token-exchange.
    #[arg(long = "grant", value_name = "GRANT", value_parser = ["client-credentials", "jwt-bearer", "token-exchange"])]
    grants: Vec<String>,
    /// A scope that it may request with client-credentials. Can be repeated.
    #[arg(long = "scope", value_name = "SCOPE")]
    scopes: Vec<String>,
    /// Its id at the global provider, if that is another one. Can be repeated.
    #[arg(long = "provider-id", value_name = "ID")]
    provider_ids: Vec<String>,
    /// The provider whose tokens it exchanges. Required for that grant if the region has several.
    #[arg(long, value_name = "NAME")]
    provider: Option<String>,
    /// The URL of its public keys, or their file, relative to the region file.
    #[arg(long, value_name = "FILE_OR_URL")]
    jwks: Option<String>,
    #[command(flatten)]
    edit: EditArguments,
}

#[derive(Debug, Args)]
#[command(after_help = "\
Without --finish, the client gets a second secret, which is shown once. Both work until you run the
command with --finish. The command changes the revision in force, and the files if they equal it. If
they are read-only, it prints the line for them.

If a pipeline applies the configuration, add --print to both steps, and commit the line.

Examples:
  exequatur config rotate-secret billing
  exequatur config rotate-secret billing --finish")]
pub(crate) struct RotateSecret {
    /// The client's id.
    #[arg(value_name = "CLIENT")]
    id: String,
    /// Remove the old secret, after showing when it was last used.
    #[arg(long)]
    finish: bool,
    /// Refuse to remove a secret that was used within this time. For one that was stolen, use 0s.
    #[arg(long, value_name = "TIME", default_value = "1m", value_parser = Ttl::parse, requires = "finish")]
    unused_for: Ttl,
    /// Do not ask.
    #[arg(long, requires = "finish")]
    yes: bool,
    #[command(flatten)]
    edit: EditArguments,
}

#[derive(Debug, Args)]
#[command(after_help = "\
For a secret that another program has generated, such as a secret manager. Write the hash into
`secret_sha256` of the client's `auth`, and apply the file. The secret must be random, and have 32 to
128 visible ASCII characters. It is never an argument, because other users can read arguments.

Examples:
  exequatur config hash-secret --from billing.secret
  exequatur config hash-secret --from - < billing.secret")]
pub(crate) struct HashSecret {
    /// The file with the secret, or `-` for standard input.
    #[arg(long, value_name = "FILE")]
    from: PathBuf,
}

#[derive(Default, Serialize)]
struct EditOutput<'a> {
    #[serde(skip_serializing_if = "Option::is_none")]
    client_secret: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    secret_sha256: Option<&'a str>,
    /// The lines for a file that was not changed.
    #[serde(skip_serializing_if = "Option::is_none")]
    lines: Option<&'a str>,
    /// The file whose content they replace. Absent if they belong into the region file.
    #[serde(skip_serializing_if = "Option::is_none")]
    file: Option<&'a str>,
    /// The whole file with the lines, if they were printed for a file.
    #[serde(skip_serializing_if = "Option::is_none")]
    text: Option<&'a str>,
    /// Absent if nothing was applied.
    #[serde(flatten)]
    outcome: Option<ApplyOutcome>,
    #[serde(skip)]
    remarks: Vec<String>,
}

/// What a command does with its edit.
enum EditTarget<'a> {
    /// It checks the edit against this configuration, and prints it.
    Print(Rules),
    Apply(Editor<'a>),
}

/// A new secret, and the text of its hash.
struct NewSecret(Zeroizing<String>, String);

impl AddClient {
    pub(super) fn run(&self, output: &mut Output<'_>) -> Result<(), CliError> {
        let secret = self.jwks.is_none().then(NewSecret::draw).transpose()?;
        let shown = EditOutput::new(secret.as_ref());
        let rules = self.edit.rules();
        // The first client of a region is written before its file is complete.
        let names_audience = self.resources.iter().any(|name| !name.contains(':'));
        let may_lack_rules = self.edit.print && !names_audience && rules.connection.is_stopped();
        if may_lack_rules && rules.connection.files().load().is_err() {
            note(
                "using no configuration, because no node runs here and there is no valid region file: the lines are not checked",
            );
            let lines = self.table(self.resources.iter().map(String::as_str), secret.as_ref());
            return EditOutput { lines: Some(&lines), ..shown }.write(output);
        }
        let target = EditTarget::open(&self.edit)?;
        let policy = &target.configured().compiled.policy;
        if policy.clients.contains_key(&ClientId::new(&self.id)) {
            let text = format_args!(
                "the region has a client `{0}`: choose another id, or run `exequatur config rotate-secret {0}`",
                self.id
            );
            return Err(CliError::new(Exit::Local, text));
        }
        // The check of the file reports a name that no resource has.
        let resources = self.resources.iter();
        let resources = resources
            .map(|name| policy.resource(name).map_or(name, |resource| &resource.id).as_str());
        let lines = self.table(resources, secret.as_ref());
        let text = format!("{}\n\n{lines}", target.configured().content.region.trim_end());
        let new_file = self.jwks.clone().filter(|keys| !keys.contains("://"));
        target.complete(&Edit { file: None, text, lines, new_file }, shown, output)
    }

    /// Returns the client's table.
    fn table<'a>(
        &self,
        resources: impl Iterator<Item = &'a str>,
        secret: Option<&NewSecret>,
    ) -> String {
        let mut auth = InlineTable::new();
        auth.extend(self.jwks.iter().map(|keys| ("private_key_jwt", keys.as_str())));
        auth.extend(secret.map(|NewSecret(_, hash)| (HASHES, Array::from_iter([hash]))));
        let mut grants = Array::from_iter(&self.grants);
        if grants.is_empty() && !self.resources.is_empty() {
            grants.push("token-exchange");
        }
        let mut table = Table::from_iter([
            ("id", value(&self.id)),
            ("auth", value(auth)),
            ("grants", value(grants)),
        ]);
        let lists = [
            ("resources", Array::from_iter(resources)),
            ("scopes", Array::from_iter(&self.scopes)),
            ("provider_ids", Array::from_iter(&self.provider_ids)),
        ];
        table.extend(
            lists
                .into_iter()
                .filter(|(_, list)| !list.is_empty())
                .map(|(key, list)| (key, value(list))),
        );
        if let Some(provider) = &self.provider {
            let own = self.provider_ids.is_empty().then_some(&self.id);
            let ids = Array::from_iter(self.provider_ids.iter().chain(own));
            table.insert("provider_ids", value(InlineTable::from_iter([(provider.as_str(), ids)])));
        }
        format!("[[client]]\n{table}")
    }
}

impl HashSecret {
    pub(super) fn run(&self, output: &mut Output<'_>) -> Result<(), CliError> {
        let secret = read_secret(&self.from)?;
        let secret = secret.as_str();
        if let Err(fault) = check_secret(secret) {
            let text = format_args!(
                "a region does not accept this secret, because {fault}: generate another one, such as with `openssl rand -hex 32`"
            );
            return Err(CliError::new(Exit::Local, text));
        }
        let hash = salted_hash(system_seams().entropy.as_ref(), secret)?;
        let shown = EditOutput { secret_sha256: Some(&hash), ..EditOutput::default() };
        output.result(&shown, |out| writeln!(out, "{hash}"))
    }
}

impl RotateSecret {
    pub(super) fn run(&self, output: &mut Output<'_>) -> Result<(), CliError> {
        let target = EditTarget::open(&self.edit)?;
        let configured = target.configured();
        let id = &self.id;
        let local = |text: String| Err(CliError::new(Exit::Local, text));
        let Some(hashes) = hashes_of(configured, id) else {
            return local(format!("the region has no client `{id}` with a secret"));
        };
        match (hashes.as_slice(), self.finish) {
            ([old], false) => {
                let secret = NewSecret::draw()?;
                let edit = set_hashes(configured, id, &[old, &secret.1])?;
                let print = if self.edit.print { " --print" } else { "" };
                let mut remarks = Vec::from_iter(remark_on_team(configured, id));
                remarks.push(format!(
                    "once the client has it: exequatur config rotate-secret {id} --finish{print}"
                ));
                target.complete(
                    &edit,
                    EditOutput { remarks, ..EditOutput::new(Some(&secret)) },
                    output,
                )
            }
            ([_, new], true) => {
                self.require_in_force(&hashes)?;
                let mut remarks = vec![self.confirm_unused(configured)?];
                remarks.extend(remark_on_team(configured, id));
                let edit = set_hashes(configured, id, &[new])?;
                target.complete(&edit, EditOutput { remarks, ..EditOutput::default() }, output)
            }
            (_, true) => {
                local(format!("`{id}` has only one secret: run the command without --finish first"))
            }
            (_, false) => {
                local(format!("`{id}` has two secrets already: remove the old one with --finish"))
            }
        }
    }

    /// Checks that the node serves these secrets. It reports the uses of its own secrets by position,
    /// so they say nothing about those of a file that was never applied, or was rolled back.
    fn require_in_force(&self, hashes: &[String]) -> Result<(), CliError> {
        let id = &self.id;
        let in_force = self.edit.connection.configuration_in_force()?;
        if hashes_of(&in_force.configured, id).is_some_and(|served| served == hashes) {
            return Ok(());
        }
        let text = format_args!(
            "revision {}, which is in force, has other secrets for `{id}` than the file, so the old \
             one may still be in use: apply the file with both secrets first, and give the client the \
             new one",
            in_force.revision
        );
        Err(CliError::new(Exit::Refused, text))
    }

    /// Checks that the old secret may go, and returns when it was last used, in words.
    fn confirm_unused(&self, configured: &LoadedConfig) -> Result<String, CliError> {
        let uses: SecretUses =
            self.edit.connection.send(&GetSecretUses { client: self.id.clone() })?;
        let now = system_seams().clock.now();
        let [old, new] =
            [0, 1].map(|at| uses.last_used.get(at).copied().flatten().map(|at| now.since(at)));
        let describe = |age: Option<u64>| match age {
            Some(age) => format!("was last used {} ago", format_duration(age)),
            None => "has not been used since the client has two".to_owned(),
        };
        let mut text = format!("the old secret {}; the new one {}", describe(old), describe(new));
        if !configured.compiled.policy.stand_in_addresses.is_empty() {
            text.push_str(". Uses at a stand-in are not known here");
        }
        if let Some(machine) =
            uses.silent_machines.first().filter(|_| self.unused_for.seconds() > 0)
        {
            let text = format_args!(
                "{text}, but {machine} has not answered: try again later, or add --unused-for 0s"
            );
            return Err(CliError::new(Exit::Refused, text));
        }
        if old.is_some_and(|age| age < self.unused_for.seconds().into()) {
            let text = format_args!(
                "{text}: give the client the new one and wait, or add --unused-for 0s"
            );
            return Err(CliError::new(Exit::Refused, text));
        }
        if !self.yes && !self.edit.print {
            confirm(&format!("{text}. Remove the old one?"))
                .map_err(|error| CliError { message: format!("{text}\n{error}"), ..error })?;
        }
        Ok(text)
    }
}

/// Returns the hashes of a client's secrets, the older one first, or `None` unless the client exists
/// and authenticates with a secret.
fn hashes_of(configured: &LoadedConfig, id: &str) -> Option<Vec<String>> {
    let client = configured.compiled.policy.clients.get(&ClientId::new(id))?;
    let ClientAuth::Secret { hashes, .. } = &client.auth else { return None };
    Some(hashes.iter().map(secret_hash_text).collect())
}

/// Returns the change that gives a client these hashes.
fn set_hashes(configured: &LoadedConfig, id: &str, hashes: &[&String]) -> Result<Edit, CliError> {
    let content = &configured.content;
    let missing = || CliError::new(Exit::Local, format_args!("the files have no `auth` of `{id}`"));
    let ClientSource { file, index, secret_hash_file } =
        content.client_source(id).ok_or_else(missing)?;
    if secret_hash_file.is_some() {
        let text: String = hashes.iter().flat_map(|hash| [hash.as_str(), "\n"]).collect();
        return Ok(Edit { file: secret_hash_file, lines: text.clone(), text, new_file: None });
    }
    let text = match &file {
        Some(file) => content.files.get(file).ok_or_else(missing)?,
        None => &content.region,
    };
    let mut document: DocumentMut = text.parse()?;
    let auth = document.get_mut("client").and_then(|all| all.get_mut(index)?.get_mut("auth"));
    let auth = auth.and_then(Item::as_table_like_mut).ok_or_else(missing)?;
    let list = auth.get_mut(HASHES).and_then(Item::as_array_mut).ok_or_else(missing)?;
    let new = Array::from_iter(hashes.iter().copied());
    let lines = format!("# in `auth` of the client `{id}`:\n{HASHES} = {new}\n");
    // The decor has the operator's comments and spacing around the value.
    let decor = list.decor().clone();
    *list = new;
    *list.decor_mut() = decor;
    let text = document.to_string();
    // The lines for another file than the region file replace its content.
    let lines = if file.is_some() { text.clone() } else { lines };
    Ok(Edit { file, text, lines, new_file: None })
}

/// Returns a remark if a client is in a team's file, which other regions may include too.
fn remark_on_team(configured: &LoadedConfig, id: &str) -> Option<String> {
    let ClientSource { file, secret_hash_file, .. } = configured.content.client_source(id)?;
    let team = file?;
    let changed = secret_hash_file.unwrap_or(team);
    Some(format!(
        "if other regions read `{changed}` too, their next apply changes this secret there"
    ))
}

impl<'a> EditTarget<'a> {
    fn open(arguments: &'a EditArguments) -> Result<Self, CliError> {
        Ok(match arguments.print {
            true => Self::Print(arguments.rules().load()?),
            false => Self::Apply(Editor::open(&arguments.connection)?),
        })
    }

    const fn configured(&self) -> &LoadedConfig {
        match self {
            Self::Print(rules) => &rules.configured,
            Self::Apply(editor) => &editor.configured,
        }
    }

    /// Prints or applies a change, and shows the result.
    fn complete<'o>(
        &self,
        edit: &'o Edit,
        mut shown: EditOutput<'o>,
        output: &mut Output<'_>,
    ) -> Result<(), CliError> {
        let (remark, is_written, result) = match self {
            Self::Print(rules) => {
                shown.text = edit.check(rules)?;
                (format!("nothing was changed: {}, and apply it", edit.place()), false, Ok(()))
            }
            Self::Apply(editor) => match editor.apply(edit)? {
                Edited::Unwritten(remark) => (remark, false, Ok(())),
                Edited::Written(remark) => (remark, true, Ok(())),
                // The change may be in force, so its secret must not get lost.
                Edited::Unconfirmed(remark, error) => (remark, editor.changes_files(), Err(error)),
                Edited::Applied(outcome, remark) => {
                    let result = check_complete(shown.outcome.insert(outcome));
                    (remark, editor.changes_files(), result)
                }
            },
        };
        shown.remarks.push(remark);
        if !is_written {
            shown.lines = Some(&edit.lines);
            shown.file = edit.file.as_deref();
        }
        shown.write(output).and(result)
    }
}

impl<'a> EditOutput<'a> {
    fn new(secret: Option<&'a NewSecret>) -> Self {
        let (client_secret, secret_sha256) =
            secret.map(|secret| (secret.0.as_str(), secret.1.as_str())).unzip();
        Self { client_secret, secret_sha256, ..Self::default() }
    }

    fn write(&self, output: &mut Output<'_>) -> Result<(), CliError> {
        output.result(self, |out| {
            if let Some(secret) = self.client_secret {
                writeln!(out, "secret, shown once: {secret}")?;
            }
            self.outcome.iter().try_for_each(|outcome| write_outcome(outcome, out))?;
            self.remarks.iter().try_for_each(|remark| writeln!(out, "{remark}"))?;
            self.lines.iter().try_for_each(|lines| write!(out, "\n{lines}"))
        })
    }
}

impl NewSecret {
    fn draw() -> Result<Self, EntropyError> {
        let entropy = system_seams().entropy;
        let secret = new_secret(entropy.as_ref())?;
        let hash = salted_hash(entropy.as_ref(), &secret)?;
        Ok(Self(secret, hash))
    }
}

/// Returns the text of a secret's hash under a new salt.
fn salted_hash(entropy: &dyn Entropy, secret: &str) -> Result<String, EntropyError> {
    Ok(secret_hash_text(&SecretHash::compute(draw(entropy)?, secret)))
}

/// Creates a secret of 43 characters from an alphabet of 62, which has 256 bits.
pub fn new_secret(entropy: &dyn Entropy) -> Result<Zeroizing<String>, EntropyError> {
    draw_alphanumeric(entropy, SECRET_CHARS)
}

#[cfg(test)]
mod tests {
    use exequatur_platform::entropy::SystemEntropy;

    use super::*;

    #[test]
    fn a_new_secret_is_one_that_authentication_accepts() {
        let secret = new_secret(&SystemEntropy::default()).unwrap();
        assert_eq!(secret.len(), SECRET_CHARS);
        assert!(secret.bytes().all(|b| b.is_ascii_alphanumeric()));
        assert_ne!(secret, new_secret(&SystemEntropy::default()).unwrap());
    }
}
