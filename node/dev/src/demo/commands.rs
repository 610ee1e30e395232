//! The `curl` commands that the demo prints, and the environment variables by which other programs
//! trust the demo's authority. Commands contain no secret: `curl -K` reads it from a file.

use std::{fmt::Write as _, path::Path};

use exequatur_core::oauth::{GRANT_TOKEN_EXCHANGE, TokenType};

use super::{
    configuration::{GATEWAY, INTROSPECTOR, OTHER_REGION, REGION, RESOURCE, SCOPE},
    files::Layout,
    journey::Endpoints,
};

/// The files and addresses that the commands use.
#[derive(Clone, Copy)]
pub(crate) struct Commands<'a> {
    pub(crate) directory: &'a Path,
    pub(crate) layout: &'a Layout,
    pub(crate) endpoints: &'a Endpoints,
    pub(crate) mint_url: &'a str,
    pub(crate) executable: &'a Path,
    pub(crate) error_id: &'a str,
}

impl Commands<'_> {
    /// Returns the commands that get a global token and exchange it. They write the token and the
    /// response to files.
    pub(crate) fn exchange(self) -> String {
        let Self { directory, endpoints, mint_url, .. } = self;
        let directory = directory.display();
        let curl = self.curl();
        let token = &endpoints.token;
        let kind = TokenType::AccessToken.urn();
        format!(
            r"D={directory}
curl -sX POST {mint_url} -o $D/global.jwt
{curl} -K $D/{GATEWAY}.curl {token} \
  -d grant_type={GRANT_TOKEN_EXCHANGE} \
  -d subject_token_type={kind} \
  -d resource={RESOURCE} -d scope={SCOPE} \
  --data-urlencode subject_token@$D/global.jwt | tee $D/regional.json"
        )
    }

    /// Returns the commands that introspect and revoke the regional token. They need `$D` and the
    /// response from [`Self::exchange`].
    pub(crate) fn revocation(self) -> String {
        let Self { layout, endpoints, .. } = self;
        let issuer = &layout.issuer;
        let curl = self.curl();
        // Every endpoint is below the issuer. Any other endpoint would be printed in full.
        let short = |url: &str| match url.strip_prefix(issuer.as_str()) {
            Some(path) => format!("$R{path}"),
            None => url.to_owned(),
        };
        let jwks = short(&endpoints.jwks);
        let introspection = short(&endpoints.introspection);
        let revocation = short(&endpoints.revocation);
        format!(
            r#"R={issuer}
REGIONAL=$(sed 's/.*"access_token":"\([^"]*\)".*/\1/' $D/regional.json)
{curl} -K $D/{INTROSPECTOR}.curl {introspection} -d token=$REGIONAL
{curl} -K $D/{GATEWAY}.curl {revocation} -d token=$REGIONAL
{curl} -K $D/{INTROSPECTOR}.curl {introspection} -d token=$REGIONAL
{curl} {jwks}"#
        )
    }

    /// Returns commands of `exequatur` that inspect the region. They need `$D` from
    /// [`Self::exchange`].
    pub(crate) fn records(self) -> String {
        let executable = self.executable.display();
        format!(
            "E={executable}\n\
             $E audit show --config $D/{REGION}/region.toml\n\
             $E audit verify --config $D/{REGION}/region.toml\n\
             $E status --config $D/{REGION}/region.toml\n\
             $E node debug entry --config $D/{REGION}/region.toml\n\
             $E help {}",
            self.error_id
        )
    }

    /// Returns commands that replace the global token by one that the region refuses.
    pub(crate) fn variants(self) -> String {
        let mint = self.mint_url;
        format!(
            "# The home region is {OTHER_REGION}.\n\
             curl -s {mint} -d region={OTHER_REGION} -o $D/global.jwt\n\
             # The token is for another audience.\n\
             curl -s {mint} -d audience=billing -o $D/global.jwt"
        )
    }

    /// Returns commands that make Python, Node.js and other programs trust the demo's authority.
    /// The text is empty over plain HTTP.
    pub(crate) fn trust(self) -> String {
        let mut lines = String::new();
        if let Some(authority) = &self.layout.authority {
            let authority = authority.display();
            // Writing to a string cannot fail.
            let _ = write!(
                lines,
                "export NODE_EXTRA_CA_CERTS={authority}\nexport SSL_CERT_FILE={authority}"
            );
        }
        lines
    }

    fn curl(self) -> &'static str {
        if self.layout.authority.is_some() { "curl -s --cacert $D/ca.pem" } else { "curl -s" }
    }
}

#[cfg(test)]
mod tests {

    use crate::demo::testing;

    #[test]
    fn a_shell_can_read_the_commands() {
        let journey = testing::journey();
        let layout = testing::layout();
        let commands = testing::commands(&journey, &layout);
        let parts =
            [commands.exchange(), commands.revocation(), commands.variants(), commands.trust()];
        let script = parts.join("\n");
        let checked = std::process::Command::new("/bin/sh").args(["-n", "-c", &script]).output();
        let checked = checked.unwrap();
        assert!(checked.status.success(), "{}", String::from_utf8_lossy(&checked.stderr));
    }

    #[test]
    fn lines_fit_a_terminal_of_a_hundred_columns() {
        let journey = testing::journey();
        let layout = testing::layout();
        let commands = testing::commands(&journey, &layout);
        for part in [
            commands.exchange(),
            commands.revocation(),
            commands.records(),
            commands.variants(),
            commands.trust(),
        ] {
            for line in part.lines() {
                assert!(line.chars().count() <= 100, "{line}");
            }
        }
    }

    #[test]
    fn over_plain_http_no_command_names_an_authority() {
        let journey = testing::journey();
        let mut layout = testing::layout();
        layout.authority = None;
        let commands = testing::commands(&journey, &layout);
        assert!(!commands.exchange().contains("cacert"));
        assert!(!commands.revocation().contains("cacert"));
        assert_eq!(commands.trust(), "");
    }
}
