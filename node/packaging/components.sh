#!/usr/bin/env bash
# Lists what a program is built from: components.sh bom|licenses PACKAGE
# - bom: the bill of materials, as CycloneDX 1.6 (JSON). Its time is SOURCE_DATE_EPOCH
# - licenses: the license texts of all libraries in the program
#
# Both are the same for the same sources, and contain no path of this machine.
set -euo pipefail
shopt -s inherit_errexit
cd "$(dirname "${BASH_SOURCE[0]}")/../.."
export LC_ALL=C

# The namespace of object identifiers (RFC 9562, section 6.6).
readonly UUID_NAMESPACE='\x6b\xa7\xb8\x12\x9d\xad\x11\xd1\x80\xb4\x00\xc0\x4f\xd4\x30\xc8'

# Prints the packages that these kinds of dependencies lead to, as lines of `NAME vVERSION`.
tree() { cargo tree --locked --package "$program" --prefix none --edges "$1" | cut --delimiter ' ' --fields 1,2; }

# Prints Cargo's metadata, with only the packages of the program and of its build. `linked` says which are in the program.
# `cargo metadata` alone resolves the features of the whole workspace, and so lists libraries that the program lacks.
metadata() {
    local linked used
    linked=$(tree normal,no-proc-macro)
    used=$(tree normal,build)
    cargo metadata --locked --format-version 1 | jq --arg linked "$linked" --arg used "$used" '
        def among($lines): "\n\(.name) v\(.version)\n" | inside("\n\($lines)\n");
        .packages |= (map(select(among($used)) | .linked = among($linked)) | sort_by(.name, .version))'
}

# The serial number is a UUID of version 5, which the rest of the document determines.
bom() {
    local document digest serial
    document=$(metadata | jq --arg program "$program" --rawfile lock Cargo.lock \
        --argjson time "${SOURCE_DATE_EPOCH:?}" --from-file node/packaging/bom.jq)
    digest=$(printf '%b%s' "$UUID_NAMESPACE" "$document" | sha1sum)
    printf -v serial 'urn:uuid:%s-%s-5%s-%x%s-%s' \
        "${digest:0:8}" "${digest:8:4}" "${digest:13:3}" $((0x${digest:16:1} & 3 | 8)) "${digest:17:3}" "${digest:20:12}"
    jq --arg serial "$serial" '{serialNumber: $serial} + .' <<<"$document"
}

# Prints the paths of the license files in a package's folder, also those of its C code. The folders that it leaves out
# have code that is not compiled into the program.
license_files() (
    cd "$1"
    find . -regextype posix-extended -regex '.*/(benches|examples|fuzz|tests?|third_party|util)' -prune -o \
        -xtype f -iregex '.*/(LICEN[CS]E|COPYING|COPYRIGHT|NOTICE)([.-][^/]*)?' -printf '%P\n' | sort
)

# Prints each text once, below the names of the packages that have it.
licenses() {
    local libraries library folder expression files file text digest digests=() rule
    local -A texts=() owners=()
    libraries=$(metadata | jq --raw-output '.packages[] | select(.linked and .source)
        | ["\(.name) \(.version)", (.manifest_path | rtrimstr("/Cargo.toml")), .license] | @tsv')
    while IFS=$'\t' read -r library folder expression; do
        files=$(license_files "$folder")
        # A package without a file gives one empty line.
        while read -r file; do
            if [[ -n $file ]]; then
                text=$(tr --delete '\r' <"$folder/$file")
            else
                text="License: ${expression:?$library has neither a license file nor the key license}"
            fi
            # Many packages have the same text with other spaces.
            digest=$(tr --delete '[:space:]' <<<"$text" | sha256sum)
            if [[ -z ${owners[$digest]:-} ]]; then
                digests+=("$digest") texts[$digest]=$text owners[$digest]=$library
            elif [[ ", ${owners[$digest]}" != *", $library" ]]; then
                owners[$digest]+=", $library"
            fi
        done <<<"$files"
    done <<<"$libraries"
    rule=$(printf '=%.0s' {1..80})
    for digest in "${digests[@]}"; do
        printf '%s\n' "$rule" "${owners[$digest]}" "$rule" '' "${texts[$digest]}" ''
    done
}

if [[ $# -ne 2 || ! $1 =~ ^(bom|licenses)$ ]]; then
    echo 'usage: components.sh bom|licenses PACKAGE' >&2
    exit 2
fi
program=$2
"$1"
