//! Keys of the rules for claims, transfers and imports.

use super::{
    super::shape::{Kind, Shape, defaulted, optional, required},
    POINTERS, TEXTS,
};

const SCALAR: Kind = Kind::Either(&[Kind::Text, Kind::Flag, Kind::Integer(0, u32::MAX)]);

pub(super) static CLAIM: Shape = Shape {
    fields: &[
        optional(
            "upstream",
            Kind::Name,
            "The upstream that the rule applies to. Required if the region has several.",
        ),
        optional(
            "from",
            Kind::Pointer,
            "Location of the claim in the global token. Write either this or `first_of`.",
        ),
        optional(
            "first_of",
            POINTERS,
            "Possible locations of the claim. The first one with a value is used.",
        ),
        required(
            "class",
            Kind::Choice(&[
                "identity",
                "contact",
                "location",
                "organisation",
                "entitlement",
                "technical",
            ]),
            "What the claim reveals about a person: identity, contact data, location, employer, \
            permissions, or nothing (\"technical\").",
        ),
        required(
            "action",
            Kind::Either(&[
                Kind::Choice(&["keep", "drop", "rename", "pseudonymise"]),
                Kind::Table(&ACTION),
            ]),
            "What the region does with the claim. \"keep\": releases it unchanged under its own \
            name. \"rename\": releases it unchanged under the name in `to`. \"drop\": releases \
            nothing. \"pseudonymise\": releases an HMAC that links only tokens of the same person.",
        ),
        optional("to", Kind::Text, "Name of the released claim. By default its original name."),
        optional("when", Kind::Table(&CONDITION), "Condition under which the rule applies."),
        defaulted(
            "required",
            Kind::Flag,
            "false",
            "Whether a token is refused if the rule applies but releases nothing.",
        ),
        optional(
            "type",
            Kind::Choice(&["text", "number", "flag"]),
            "The only accepted type. Objects are never accepted.",
        ),
        defaulted(
            "bytes_max",
            Kind::Integer(1, 1024),
            "256",
            "Maximum length of a text that is released unchanged, in bytes.",
        ),
        defaulted(
            "items_max",
            Kind::Integer(1, 256),
            "64",
            "Maximum number of elements that are released.",
        ),
        optional(
            "each",
            Kind::Either(&[Kind::Flag, Kind::Pointer]),
            "The service always gets an array, also if the provider sends a single value without \
            one. The action applies to each element, or to the member of each element that a \
            pointer names. Without `each`, the service gets an array only if the provider sends \
            one.",
        ),
        optional(
            "keys",
            Kind::Flag,
            "The claim must be an object. The action applies to its member names.",
        ),
        optional(
            "split",
            Kind::Choice(&["space", "comma"]),
            "The claim must be a text or an array of texts. The action applies to each part, and \
            the service gets an array.",
        ),
    ],
};

static CONDITION: Shape = Shape {
    fields: &[
        required("at", Kind::Pointer, "Location of the value."),
        required("equals", SCALAR, "Expected value."),
    ],
};

static ACTION: Shape = Shape {
    fields: &[
        optional("constant", SCALAR, "Releases this value instead."),
        optional(
            "map",
            Kind::MapOf(&Kind::Text),
            "Maps values of the token to the values that are released. Values that are not listed \
            are dropped.",
        ),
        optional(
            "pseudonymise",
            Kind::Choice(&["subject", "region"]),
            "Releases an HMAC under the pairwise key. \"subject\" links only tokens of the same \
            person. \"region\" links all people with the same value, and is refused for the \
            classes contact and identity.",
        ),
        optional(
            "coarsen",
            Kind::Choice(&["age-over", "country", "email-domain", "postal-prefix", "year"]),
            "Releases a less precise value. `age-over`: whether the person is at least `years` \
            old, from a birth date; a birthday counts from the first of the next month. `year`: \
            the year of a birth date. `email-domain`: one of `domains`, from a verified /email. \
            `country`: one of `countries`, from an address or code. `postal-prefix`: one of \
            `prefixes`, from an address or code. Values that are not in the list become `other`.",
        ),
        optional("years", Kind::Integer(1, 120), "For `age-over`."),
        optional("domains", TEXTS, "For `email-domain`."),
        optional("countries", TEXTS, "For `country`; without it every two-letter code passes."),
        optional("prefixes", TEXTS, "For `postal-prefix`."),
    ],
};

pub(super) static TRANSFER: Shape = Shape {
    fields: &[
        required("id", Kind::Name, "The rule's name in clients, audit records and suspensions."),
        required(
            "to",
            Kind::Text,
            "The destination: a region, or the issuer of an authorization server outside the \
            federation that accepts identity assertions (ID-JAG).",
        ),
        required(
            "clients",
            Kind::MapOf(&Kind::Text),
            "Clients that may use the rule. Maps the client's id in this region to the client's \
            id at the destination.",
        ),
        required("purposes", Kind::List(&Kind::Name), "Purposes that a client may request."),
        required("legal_basis", Kind::Table(&LEGAL_BASIS), "The legal basis of the transfer."),
        optional(
            "claims",
            TEXTS,
            "Claims that are sent, by their names in this region. None by default.",
        ),
        optional(
            "scopes",
            TEXTS,
            "Scopes that are sent, by their names at the destination. Without any, users get no \
            token there for services that have scopes.",
        ),
        required("limits", Kind::Table(&TRANSFER_LIMITS), "Limits of the transfer."),
        required(
            "owner",
            Kind::Name,
            "The role that is responsible for the rule. Never a person's name.",
        ),
    ],
};

pub(super) static IMPORT: Shape = Shape {
    fields: &[
        required("from", Kind::Text, "The region that issues the border grants."),
        required("purposes", Kind::List(&Kind::Name), "Purposes that are accepted."),
        optional(
            "claims",
            TEXTS,
            "Claims that are accepted. Their names are the same in both regions. None by default.",
        ),
        optional(
            "scopes",
            TEXTS,
            "Scopes that are accepted: of border grants, and of that region's tokens that are \
            introspected here. None by default. Without any, users get no token for services that \
            have scopes.",
        ),
    ],
};

static LEGAL_BASIS: Shape = Shape {
    fields: &[
        required(
            "code",
            Kind::Choice(&[
                "adequacy-decision",
                "standard-clauses",
                "binding-corporate-rules",
                "contract",
                "consent",
                "same-jurisdiction",
            ]),
            "The legal basis. It may be sent to other regions.",
        ),
        optional(
            "note",
            Kind::Text,
            "Free text for this region's register. It is never sent to other regions.",
        ),
    ],
};

static TRANSFER_LIMITS: Shape = Shape {
    fields: &[
        optional("acr", Kind::Text, "Weakest accepted authentication context class."),
        defaulted(
            "ttl",
            Kind::Duration,
            "300s",
            "Lifetime of the token that the destination issues, counted from the grant. For \
            identity assertions, the lifetime of the assertion.",
        ),
        required("expires", Kind::Date, "Last day on which the rule is valid (UTC)."),
    ],
};
