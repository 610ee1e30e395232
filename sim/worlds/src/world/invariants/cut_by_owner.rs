//! Both sides use one issuer, so only the owner of a token's key tells whose cut-off applies. By the issuer, a
//! recovery would end the tokens on which users depend just then.

use super::Invariant;

pub(crate) static IS: Invariant = Invariant {
    id: "I-F7",
    holds: "`recover` and `revoke region` end a region's tokens at its stand-in too, but not those of the \
            stand-in; `--end-stand-in` closes the window at once, and no restored key store opens one again",
    source: "`node/docs/reference/backup.md`",
};
