//! The key policy that an operator has written for new keys.

use std::{path::Path, slice};

use exequatur_platform::user_file;
use serde_json::Value;

use super::KmsError;

/// The maximum size of a key policy in KMS, in bytes.
const POLICY_BYTES_MAX: usize = 32_768;
/// The maximum size of its file, in bytes, which may be indented.
const FILE_BYTES_MAX: usize = 1 << 20;
/// The action without which a policy can never be corrected, in lower case: IAM ignores the case.
const CHANGE_POLICY: &str = "kms:putkeypolicy";

/// Returns the policy in a file. KMS checks its grammar and its principals.
pub(super) fn read(path: &Path) -> Result<String, KmsError> {
    let text = user_file::read_text(path, FILE_BYTES_MAX)
        .map_err(|error| format!("it cannot be read ({error})"));
    text.and_then(|text| check(&text))
        .map_err(|reason| KmsError::KeyPolicy { path: path.to_owned(), reason })
}

fn check(text: &str) -> Result<String, String> {
    let policy: Value =
        serde_json::from_str(text).map_err(|error| format!("it is not JSON ({error})"))?;
    let allows_change = |statement: &Value| {
        statement.get("Effect").is_some_and(|effect| effect == "Allow")
            && values(statement, "Action").iter().filter_map(Value::as_str).any(covers_change)
    };
    if !values(&policy, "Statement").iter().any(allows_change) {
        return Err(
            "no statement allows `kms:PutKeyPolicy`, so no administrator could ever change the \
                    policy of a key"
                .to_owned(),
        );
    }
    let compact = policy.to_string();
    if compact.len() > POLICY_BYTES_MAX {
        return Err(format!("it has {} bytes, but KMS accepts {POLICY_BYTES_MAX}", compact.len()));
    }
    Ok(compact)
}

/// Returns a member that may be one value or a list.
fn values<'v>(object: &'v Value, member: &str) -> &'v [Value] {
    let Some(value) = object.get(member) else { return &[] };
    value.as_array().map_or(slice::from_ref(value), Vec::as_slice)
}

fn covers_change(action: &str) -> bool {
    let action = action.to_ascii_lowercase();
    action == CHANGE_POLICY
        || action.strip_suffix('*').is_some_and(|start| CHANGE_POLICY.starts_with(start))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_policy_must_let_an_administrator_change_it() {
        for (effect, action, is_accepted) in [
            ("Allow", json!("kms:*"), true),
            ("Allow", json!(["kms:Sign", "kms:Put*"]), true),
            ("Allow", json!("KMS:PutKeyPolicy"), true),
            ("Allow", json!(["kms:Sign", "kms:Get*"]), false),
            ("Deny", json!("kms:*"), false),
        ] {
            let statement = json!({ "Effect": effect, "Action": action });
            for statements in [json!([statement]), statement] {
                let policy = json!({ "Statement": statements }).to_string();
                assert_eq!(check(&policy).is_ok(), is_accepted, "{policy}");
            }
        }
        assert!(check("{").unwrap_err().contains("not JSON"));
    }
}
