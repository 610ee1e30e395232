//! Files with an access key.

use std::{path::Path, sync::Arc};

use configparser::ini::Ini;
use exequatur_core::user_text;
use exequatur_platform::private_file;
use object_store::aws::AwsCredential;

use crate::error::CredentialsError;

/// The maximum length of a file. A session token has some KiB, and a file may have many profiles.
const FILE_BYTES_MAX: usize = 256 << 10;

/// Reads a private file: one line `ACCESS_KEY_ID:SECRET_ACCESS_KEY`, or a profile in the format of
/// `~/.aws/credentials` (AWS SDKs and Tools Reference Guide, "Shared config and credentials files").
pub(crate) fn read(path: &Path, profile: &str) -> Result<AwsCredential, CredentialsError> {
    let file = private_file::read(path, 1, FILE_BYTES_MAX)
        .map_err(|error| CredentialsError::Unread(Arc::new(error)))?;
    let found = user_text::value(&file).ok().and_then(|text| parse(&text, profile));
    found.ok_or_else(|| CredentialsError::Malformed {
        path: path.to_owned(),
        profile: profile.to_owned(),
    })
}

fn parse(text: &str, profile: &str) -> Option<AwsCredential> {
    let is_word = |text: &str| text.bytes().all(|byte| byte.is_ascii_graphic());
    // The secret of this form may have a colon, so its key id cannot.
    if is_word(text.trim_ascii()) {
        let (key_id, secret) = text.trim_ascii().split_once(':')?;
        if key_id.is_empty() || secret.is_empty() {
            return None;
        }
        return Some(AwsCredential {
            key_id: key_id.to_owned(),
            secret_key: secret.to_owned(),
            token: None,
        });
    }
    let mut file = Ini::new_cs();
    // A secret may contain `#` and `;`.
    file.set_inline_comment_symbols(Some(&[]));
    file.read(text.to_owned()).ok()?;
    let value = |key: &str| file.get(profile, key).filter(|value| !value.is_empty());
    Some(AwsCredential {
        key_id: value("aws_access_key_id")?,
        secret_key: value("aws_secret_access_key")?,
        token: value("aws_session_token"),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parts(text: &str, profile: &str) -> Option<String> {
        let AwsCredential { key_id, secret_key, token } = parse(text, profile)?;
        Some(format!("{key_id} {secret_key} {}", token.unwrap_or_default()))
    }

    #[test]
    fn both_forms_of_a_file_are_read() {
        let shared = "# renewed hourly\n[default]\naws_access_key_id = test:tester\n\
                      aws_secret_access_key=a#b;c\naws_session_token = dG9rZW4=\n\n\
                      [audit]\naws_access_key_id = id\naws_secret_access_key = secret\n";
        assert_eq!(parts("id:se:cret\n", "default").unwrap(), "id se:cret ");
        assert_eq!(parts(shared, "default").unwrap(), "test:tester a#b;c dG9rZW4=");
        assert_eq!(parts(shared, "audit").unwrap(), "id secret ");
        assert_eq!(parts(shared, "other"), None);
        for text in ["secret", "id: secret", "[default]\naws_access_key_id = id\n"] {
            assert_eq!(parts(text, "default"), None, "{text}");
        }
    }

    #[test]
    fn a_line_with_an_empty_key_id_or_secret_is_refused() {
        for text in [":", ":secret", "id:", "id:\n"] {
            assert_eq!(parts(text, "default"), None, "{text}");
        }
    }

    #[test]
    fn a_file_from_windows_is_read() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("secret");
        private_file::write_new(&path, "\u{feff}id:secret\r\n".as_bytes()).unwrap();
        assert_eq!(read(&path, "default").unwrap().key_id, "id");
    }
}
