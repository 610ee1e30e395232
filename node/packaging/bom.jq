# Turns the metadata of components.sh into a bill of materials: https://cyclonedx.org/docs/1.6/json/
# $program is the name of the program's package, $lock the text of Cargo.lock, and $time the seconds since 1970.

# https://github.com/package-url/purl-spec
def purl: "pkg:cargo/\(.name)@\(.version)";

# Cargo's metadata has no checksums.
def checksums:
    $lock | split("[[package]]")
    | map(capture("name = \"(?<name>.*)\"\nversion = \"(?<version>.*)\"\nsource = .*\nchecksum = \"(?<checksum>.*)\"")
        | {key: purl, value: .checksum})
    | from_entries;

def component($checksums):
    {
        type: "library",
        "bom-ref": purl,
        name,
        version,
        # The program does not contain what only its build uses.
        scope: (if .linked then "required" else "excluded" end),
        description: (.description | if . then [scan("\\S+")] | join(" ") else null end),
        hashes: (if .source then
            [{alg: "SHA-256", content: ($checksums[purl] // error("Cargo.lock has no checksum of \(purl)"))}]
        else null end),
        # Old packages separate alternatives with a slash.
        licenses: (.license | if . then [{expression: gsub("\\s*/\\s*"; " OR ")}] else null end),
        purl: (if .source then purl else null end),
        externalReferences: (.repository | if . then [{type: "vcs", url: .}] else null end)
    }
    | with_entries(select(.value));

checksums as $checksums
| (.packages | map({key: .id, value: purl}) | from_entries) as $purls
| INDEX(.resolve.nodes[]; .id) as $nodes
| {
    bomFormat: "CycloneDX",
    specVersion: "1.6",
    version: 1,
    metadata: {
        timestamp: ($time | todate),
        component: (.packages[] | select(.name == $program) | component($checksums) | .type = "application")
    },
    components: [.packages[] | select(.name != $program) | component($checksums)],
    dependencies: [.packages[] | {
        ref: purl,
        dependsOn: [$nodes[.id].deps[] | select(any(.dep_kinds[]; .kind != "dev")) | $purls[.pkg] | values] | unique
    }]
}
