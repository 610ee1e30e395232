#!/usr/bin/env bash
# Runs node/docs/start/production.md, and the pages that continue it: .ci/first-region.sh EXEQUATUR. Needs root.
#
# systemd-nspawn boots each server of the page from this machine's own system, below an overlay that keeps all changes in
# memory. The servers share a bridge in a network namespace that reaches nothing else. This script is the page's laptop.
#
# The first line of a block says what to do with it:
# - `# on MACHINES`: run it there. A `text` block that follows has lines that the output must contain
# - `# on MACHINES, until you see the output below`: repeat it until it succeeds with that output
# - `# PATH on MACHINES`: write it to that file
#
# The region then serves to check what other pages say about the packaged unit. .ci/test-release.sh tests the Debian
# package itself, but needs a release build and a mirror.
set -euo pipefail
shopt -s inherit_errexit

REPOSITORY=$(realpath "$(dirname "${BASH_SOURCE[0]}")/..")
readonly REPOSITORY DOCS=$REPOSITORY/node/docs REGION=/etc/exequatur/region.toml
readonly WORK=/run/first-region UNTIL=', until you see the output below' ISSUER=https://login.example.com/realms/global
# Only ends a wait that never succeeds.
readonly WAIT_SECONDS=300
declare -rA SERVERS=([lb]=10.0.0.10 [eu-1]=10.0.0.11 [eu-2]=10.0.0.12 [eu-3]=10.0.0.13 [db]=10.0.0.20 [monitor]=10.0.0.30
    [gw]=10.0.0.40)
readonly LAPTOP=10.0.0.5 PROVIDER=10.0.0.6

fail() {
    echo "first-region: $*" >&2
    exit 1
}

wait_until() {
    local deadline=$((SECONDS + WAIT_SECONDS))
    until "$@" >"$WORK/waited" 2>&1; do
        ((SECONDS < deadline)) || fail "waited in vain for: $*"$'\n'"$(<"$WORK/waited")"
        sleep 1
    done
    cat "$WORK/waited"
}

# Runs a command as root on a server: on SERVER COMMAND...
on() {
    nsenter --all --target "$(<"$WORK/$1/pid")" env --ignore-environment --chdir / PATH=/usr/sbin:/usr/bin "${@:2}"
}

# Runs shell commands as a user with sudo would type them: type_on MACHINE COMMANDS. The laptop keeps its directory,
# variables and functions from one call to the next, as one session does.
type_on() {
    if [[ $1 != laptop ]]; then
        "$WORK/bin/ssh" "$1" "set -euo pipefail; $2" </dev/null
        return
    fi
    # shellcheck disable=SC2016
    local save='{ umask -p; printf "cd %q\n" "$PWD"; declare -f; declare -p $(compgen -v | grep -E "^([a-z]|EXEQUATUR_)"); }'
    env --ignore-environment HOME="$WORK/laptop" PATH="$WORK/bin:/usr/sbin:/usr/bin" \
        bash -euo pipefail -c "source ~/session; $2"$'\n'"$save >~/session" </dev/null
}

# Succeeds if commands succeed, and their output has a line for each expected one: prints MACHINE COMMANDS EXPECTED
prints() {
    local said status=0 expected line
    said=$(type_on "$1" "$2" 2>&1) || status=$?
    echo "$said"
    ((status == 0)) || return "$status"
    while IFS= read -r expected; do
        [[ -n $expected ]] || continue
        # shellcheck disable=SC2001
        expected=$(sed 's/[][\\*?()]/\\&/g; s/…/*/g' <<<"$expected")
        while IFS= read -r line; do
            # shellcheck disable=SC2053
            [[ $line != $expected ]] || continue 2
        done <<<"$said"
        echo "no line of the output is: $expected"
        return 1
    done <<<"$3"
}

write_on() {
    if [[ $1 == laptop ]]; then
        printf %s "$3" >"$WORK/laptop/${2#\~/}"
    else
        printf %s "$3" | on "$1" install -D -m 0644 /dev/stdin "$2"
    fi
}

# Reads the fenced blocks of a page into `languages` and `blocks`. A block in a list loses its indentation.
read_blocks() {
    local line indent='' is_open=false
    languages=() blocks=()
    while IFS= read -r line; do
        if ! $is_open && [[ $line =~ ^(\ *)\`\`\`(.*)$ ]]; then
            is_open=true indent=${BASH_REMATCH[1]}
            languages+=("${BASH_REMATCH[2]}") blocks+=('')
        elif [[ $line == "$indent\`\`\`" ]]; then
            is_open=false
        elif $is_open; then
            blocks[-1]+=${line#"$indent"}$'\n'
        fi
    done <"$DOCS/$1"
}

# Prints the first block of a page that contains a text: block PAGE LANGUAGE TEXT
block() {
    local languages blocks index
    read_blocks "$1"
    for index in "${!blocks[@]}"; do
        if [[ ${languages[index]} == "$2" && ${blocks[index]} == *"$3"* ]]; then
            printf %s "${blocks[index]}"
            return
        fi
    done
    fail "$1 has no $2 block with: $3"
}

# Runs the blocks of a page: follow_page PAGE
follow_page() {
    local languages blocks index text first path machines machine expected
    read_blocks "$1"
    ((${#blocks[@]} > 0)) || fail "$1 has no blocks"
    for ((index = 0; index < ${#blocks[@]}; index++)); do
        [[ ${languages[index]} != mermaid ]] || continue
        text=${blocks[index]}
        first=${text%%$'\n'*}
        [[ ${first%"$UNTIL"} =~ ^#\ (([~/][^ ]*)\ )?on\ (.+)$ ]] || fail "a block of $1 names no machine: $first"
        path=${BASH_REMATCH[2]} machines=${BASH_REMATCH[3]//,/} expected=''
        if [[ -z $path && ${languages[index + 1]:-} == text ]]; then
            index=$((index + 1))
            expected=${blocks[index]}
        fi
        before_block "$text"
        for machine in $machines; do
            printf '\n--- %s, after %s s\n%s' "$machine" "$SECONDS" "$text"
            if [[ -n $path ]]; then
                write_on "$machine" "$path" "$text"
            elif [[ $first == *"$UNTIL" ]]; then
                wait_until prints "$machine" "$text" "$expected"
            else
                prints "$machine" "$text" "$expected" || fail "the block above failed on $machine"
            fi
        done
    done
}

# Does what the page asks for in words, and checks what can be checked only before the first `init`.
before_block() {
    case $1 in
        *'config new'*) cp "$WORK/provider/token.txt" "$WORK/laptop/eu-central/" ;;
        *'ssh eu-1.example '*'exequatur init'*) check_refusals ;;
    esac
}

# Prints the cgroup of this process in each hierarchy in which systemd tracks its services.
own_cgroups() {
    local root
    if [[ -e /sys/fs/cgroup/cgroup.procs ]]; then
        echo "/sys/fs/cgroup$(sed -n 's/^0:://p' /proc/self/cgroup)"
        return
    fi
    for root in systemd:name=systemd unified:; do
        [[ ! -d /sys/fs/cgroup/${root%%:*} ]] ||
            echo "/sys/fs/cgroup/${root%%:*}$(sed -n "s/^[0-9]*:${root#*:}://p" /proc/self/cgroup)"
    done
}

make_network() {
    local server
    ip link set lo up
    ip link add lan type bridge
    ip address add "$LAPTOP/24" dev lan
    ip address add "$PROVIDER/24" dev lan
    ip link set lan up
    printf '%s\n' '127.0.0.1 localhost' "$PROVIDER login.example.com" "${SERVERS[lb]} eu-central.id.example" >"$WORK/hosts"
    for server in "${!SERVERS[@]}"; do
        echo "${SERVERS[$server]} $server.example $server" >>"$WORK/hosts"
        ip netns add "$server"
        ip link add "$server" master lan up type veth peer name eth0 netns "$server"
        ip -netns "$server" address add "${SERVERS[$server]}/24" dev eth0
        ip -netns "$server" link set eth0 up
    done
}

make_laptop() {
    mkdir -p "$WORK"/{laptop,bin,doc/exequatur/node/docs}
    touch "$WORK/laptop/session"
    cp "$DOCS/alerts.yml" "$WORK/doc/exequatur/node/docs/"
    mount --bind "$WORK/doc" /usr/share/doc
    mount --bind "$WORK/hosts" /etc/hosts
    ln -s "$1" "$WORK/bin/exequatur"
    # Like ssh, this joins its arguments and gives them to the user's shell.
    cat >"$WORK/bin/ssh" <<SSH
#!/bin/bash
exec nsenter --all --target "\$(<"$WORK/\${1%.example}/pid")" setpriv --reuid alice --regid alice --init-groups \\
    env --ignore-environment --chdir /home/alice HOME=/home/alice PATH=/usr/bin bash -c "\${*:2}"
SSH
    chmod +x "$WORK/bin/ssh"
}

base64url() { basenc --base64url --wrap 0 | tr -d =; }

# Serves the metadata and the key of a provider, and signs one token in the format of Keycloak.
start_provider() (
    local modulus header claims
    mkdir "$WORK/provider"
    cd "$WORK/provider"
    openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -noenc -subj /CN=provider-ca -keyout ca.key -out ca.pem
    openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -noenc -subj /CN=provider -CA ca.pem -CAkey ca.key \
        -addext basicConstraints=CA:FALSE -addext subjectAltName=DNS:login.example.com -keyout tls.pem.key -out tls.pem
    openssl genpkey -quiet -algorithm RSA -out signing.key
    modulus=$(openssl rsa -in signing.key -noout -modulus | cut -d = -f 2 | basenc --base16 --decode | base64url)
    jq -n --arg n "$modulus" '{keys: [{kty: "RSA", kid: "1", use: "sig", alg: "RS256", e: "AQAB", $n}]}' >keys.json
    jq -n --arg issuer "$ISSUER" '{$issuer, jwks_uri: ($issuer + "/keys")}' >metadata.json
    header=$(printf '{"alg":"RS256","typ":"JWT","kid":"1"}' | base64url)
    claims=$(jq -cjn --arg iss "$ISSUER" '(now | floor) as $iat | {$iss, $iat, exp: ($iat + 7200), jti: "1", typ: "Bearer",
        sub: "6f1c0a52-3d0e-4c57-9b1a-2f6f5f0f7c11", sid: "session", azp: "shop", aud: "shop-api",
        scope: "profile email", email: "ada@example.com", realm_access: {roles: ["reader"]}}' | base64url)
    echo "$header.$claims.$(printf %s "$header.$claims" | openssl dgst -sha256 -sign signing.key | base64url)" >token.txt
    cat >haproxy.cfg <<HAPROXY
frontend provider
    mode http
    timeout client 60s
    bind $PROVIDER:443 ssl crt tls.pem
    http-request return content-type application/json file keys.json if { path_end /keys }
    http-request return content-type application/json file metadata.json if { path_end /openid-configuration }
HAPROXY
    /usr/sbin/haproxy -D -f haproxy.cfg
    # `config new` on the laptop fetches the provider's keys.
    mount --bind ca.pem /etc/ssl/certs/ca-certificates.crt
)

# Boots a server: boot SERVER EXEQUATUR CGROUP...
boot() {
    local server=$1 program=$2 folder=$WORK/$1 system=$WORK/$1/system cgroup
    mkdir -p "$folder"/{changes,overlay,system}
    mount -t overlay -o "lowerdir=/,upperdir=$folder/changes,workdir=$folder/overlay" overlay "$system"
    # The new system has neither the services nor the data of this machine.
    rm -rf -- "$system"/etc/{fstab,machine-id,exequatur,postgresql/*,systemd/system/*} \
        "$system"/var/{lib/exequatur*,lib/postgresql/*,lib/prometheus/metrics2/*,log/exequatur,log/journal,backups/exequatur}
    systemd-id128 new >"$system/etc/machine-id"
    cp "$WORK/hosts" "$system/etc/hosts"
    echo "$server" >"$system/etc/hostname"
    cat "$WORK/provider/ca.pem" >>"$system/etc/ssl/certs/ca-certificates.crt"
    echo 'alice ALL=(ALL) NOPASSWD: ALL' >"$system/etc/sudoers.d/alice"
    touch "$system/usr/bin/exequatur"
    install -m 0644 "$REPOSITORY/node/packaging/systemd/exequatur.service" "$system/usr/lib/systemd/system/"
    install -m 0644 "$REPOSITORY/node/packaging/systemd/sysusers.conf" "$system/usr/lib/sysusers.d/exequatur.conf"
    install -m 0644 "$REPOSITORY/node/packaging/systemd/tmpfiles.conf" "$system/usr/lib/tmpfiles.d/exequatur.conf"
    (
        # In one cgroup, each systemd would take the others' services for its own.
        for cgroup in "${@:3}"; do
            mkdir -p "$cgroup/$server"
            echo 0 >"$cgroup/$server/cgroup.procs"
        done
        exec systemd-nspawn --quiet --register=no --keep-unit --console=pipe --link-journal=no --machine "$server" \
            --directory "$system" --network-namespace-path "/run/netns/$server" --capability CAP_NET_ADMIN \
            --bind-ro "$program:/usr/bin/exequatur" --bind "$WORK/tokens:/var/lib/softhsm/tokens" \
            --boot -- --unit=basic.target </dev/null >"$folder/boot" 2>&1
    ) &
    wait_until has_booted "$server" $!
    on "$server" useradd --create-home alice
}

has_booted() {
    cat "$WORK/$1/boot"
    pgrep --parent "$2" --exact systemd >"$WORK/$1/pid" && on "$1" systemctl --quiet is-active basic.target
}

# Leaves the servers as the installation of their packages does.
start_servers() {
    local server version
    install -d -g softhsm -m 2770 "$WORK/tokens"
    for server in "${!SERVERS[@]}"; do boot "$server" "$@"; done
    for server in eu-1 eu-2 eu-3; do
        on "$server" sh -s configure <"$REPOSITORY/node/packaging/debian/postinst"
    done
    version=$(find /usr/lib/postgresql -mindepth 1 -maxdepth 1 -printf '%f\n' | sort -V | tail -n 1)
    on db pg_createcluster --port 5432 "$version" main >/dev/null
    on db systemctl daemon-reload
    on db systemctl start postgresql
    # The service answers with the token that the gateway has given it.
    # shellcheck disable=SC2016
    write_on gw /etc/nginx/conf.d/service.conf 'server { listen 127.0.0.1:8101; return 200 "$http_authorization\n"; }'
}

as_node() { on eu-1 sudo -u exequatur EXEQUATUR_OPERATOR=alice "$@"; }

# Runs a command with the mounts of the running service, and as its user.
in_service() {
    on eu-1 nsenter --mount --target "$(on eu-1 systemctl show --property MainPID --value exequatur)" \
        setpriv --reuid exequatur --regid exequatur --init-groups "$@"
}

says() { [[ $("${@:2}" 2>&1) == *"$1"* ]]; }

# Requires that a command fails, and says this. No advice may give the configuration or a system folder away.
refused() {
    local words=$1 said
    shift
    if said=$("$@" 2>&1); then
        fail "did not fail: $*"
    fi
    echo "$said"
    [[ $said == *"$words"* && ! $said =~ chown[^\`]*\ (/etc/exequatur|/var/lib)[\ \`] ]]
}

set_guard() { on eu-1 sed -i "s|^rollback_guard = .*|rollback_guard = \"$1\"|" "$REGION"; }

# A folder that `init` cannot use is refused by its key, before there are keys.
check_refusals() {
    local before
    before=$(find "$WORK/tokens" -name '*.object')
    set_guard /var/lib/elsewhere/node
    refused cluster.rollback_guard as_node exequatur init
    set_guard guard
    on eu-1 chmod 0755 /etc/exequatur
    refused cluster.rollback_guard as_node exequatur init
    on eu-1 chmod 1775 /etc/exequatur
    set_guard /var/lib/exequatur-guard/node
    [[ $(find "$WORK/tokens" -name '*.object') == "$before" ]]
}

check_service() {
    on eu-1 systemd-analyze --man=no verify exequatur.service
    on eu-1 systemd-analyze --threshold=20 --no-pager security exequatur.service >/dev/null
    on eu-1 test -d /var/lib/exequatur/cluster -a -s /var/lib/exequatur-guard/node
    [[ -z $(on eu-1 find /etc/exequatur -user exequatur) ]]
    refused 'Read-only file system' in_service touch /etc/exequatur/rules
    as_node exequatur keys doctor
}

# The page's checks show what works. These show what the page has closed.
check_limits() {
    local on_call='--tls-certificate on-call.pem --tls-key on-call.key'
    refused 'curl: (28)' type_on laptop 'curl -sS --connect-timeout 2 http://eu-1.example:9090/metrics'
    refused 'no encryption' on eu-1 psql --no-password 'host=db.example user=exequatur sslmode=disable'
    type_on laptop "exequatur status --ready $on_call"
    refused responder type_on laptop "exequatur apply --yes $on_call"
    type_on laptop 'exequatur status --ready --address eu-2.example:8444'
    prints eu-1 'openssl s_client -connect eu-3.example:8445 || true' 'issuer=CN…eu-central nodes'
}

# The commands of operate/backup.md work with the mounts of the service, and the first shares open the timer's backup.
check_backup() {
    local folder=/var/backups/exequatur text commands share said
    [[ $(on eu-1 stat --format '%U %a' "$folder") == 'exequatur 700' ]]
    for share in first second; do
        as_node sh -c "umask 077; cat >$folder/page-$share.share" <"$WORK/laptop/eu-central/$share.share"
    done
    said=$(as_node sh -c "cd $folder; exequatur backup verify [0-9]*.backup --shares page-*.share")
    [[ $said == *'the whole file opens'* && $said != *'not compared'* ]]
    on eu-1 find "$folder" -type f -delete
    for text in 'backup first.backup' 'backup verify first.backup' '--operator timer'; do
        commands=$(block operate/backup.md sh "$text")
        in_service env --chdir "$folder" EXEQUATUR_OPERATOR=alice bash -euo pipefail -c "$commands"
    done
}

# Prints the claims of the token that the service gets through the gateway.
claims_at_service() {
    type_on laptop call | jq -eR 'select(startswith("Bearer ")) | split(".")[1] | gsub("-"; "+") | gsub("_"; "/") | @base64d | fromjson'
}

check_gateway() {
    claims_at_service | jq -e '.iss == "https://eu-central.id.example" and .realm_access.roles == ["reader"] and .email == null'
}

# Destroys the nodes' state, the database and the HSM's token, and prepares new ones as operate/recover.md says in words.
lose_region() {
    local folder=/var/backups/exequatur node
    as_node sh -c "cd $folder; mv [0-9]*.backup eu-central.backup"
    for node in eu-1 eu-2 eu-3; do on "$node" systemctl stop exequatur; done
    for node in eu-1 eu-2 eu-3; do on "$node" find /var/lib/exequatur /var/lib/exequatur-guard -mindepth 1 -delete; done
    on db sudo -iu postgres psql --set ON_ERROR_STOP=1 -c 'DROP DATABASE exequatur' -c 'CREATE DATABASE exequatur OWNER exequatur'
    find "$WORK/tokens" -mindepth 1 -delete
    type_on laptop "$(block start/production.md sh --init-token)"
    # shellcheck disable=SC2016
    type_on laptop 'for node in $nodes; do put $node exequatur /etc/exequatur $node_files; done'
}

gets_new_token_for_same_user() {
    claims_at_service | jq -e --argjson before "$1" '.sub == $before.sub and .jti != $before.jti'
}

check_recovery() {
    local before
    before=$(claims_at_service)
    lose_region
    follow_page operate/recover.md
    wait_until gets_new_token_for_same_user "$before"
}

# The audit stream of operate/siem.md and the folder archive of audit/archive.md work under the unit.
check_audit() {
    {
        block operate/siem.md toml '[[audit.stream]]'
        block audit/archive.md toml 'file:'
        echo 'every = "10s"'
    } >>"$WORK/laptop/eu-central/region.toml"
    on eu-1 install -d -o exequatur -m 0700 /var/lib/exequatur-archive/audit
    apply_and_restart
    as_node exequatur audit hold add case-1 --from 2020-01-01 --to 2020-01-02
    on eu-1 useradd --system --groups exequatur collector
    wait_until on eu-1 sudo -u collector grep --quiet operator_acting /var/log/exequatur/events.jsonl
    wait_until on eu-1 sh -c 'find /var/lib/exequatur-archive -type f | grep .'
}

apply_and_restart() {
    type_on laptop 'exequatur apply --yes'
    on eu-1 systemctl restart exequatur
    wait_until as_node exequatur status --ready
}

# The operator can write to these folders, but the service cannot.
check_folders_outside_the_unit() {
    on eu-1 install -d -o exequatur -m 0700 /srv/outside
    on eu-1 install -d -o exequatur -m 0700 /srv/outside/streams
    on eu-1 sed -i "\$a [folders]\nstreams = \"/srv/outside/streams\"" "$REGION"
    on eu-1 systemctl restart exequatur
    wait_until says ReadWritePaths= as_node exequatur status
    on eu-1 systemctl stop exequatur
    on eu-1 mv /var/lib/exequatur-guard/node /srv/outside/
    set_guard /srv/outside/node
    on eu-1 systemctl start exequatur
    wait_until says "for \`cluster.rollback_guard\`" on eu-1 journalctl --unit exequatur --no-pager
    write_on eu-1 /etc/systemd/system/exequatur.service.d/override.conf $'[Service]\nReadWritePaths=/srv/outside\n'
    on eu-1 systemctl daemon-reload
    on eu-1 systemctl restart exequatur
    wait_until as_node exequatur status
    wait_until on eu-1 test -s /srv/outside/streams/events.jsonl
}

show_journals() {
    local server
    for server in "${!SERVERS[@]}"; do
        [[ -s $WORK/$server/pid ]] || continue
        echo "--- the journal of $server"
        on "$server" journalctl --no-pager --lines 15 || true
    done
}

# Runs in namespaces of its own, so that no mount, address or process outlives it: inside EXEQUATUR CGROUP...
inside() {
    mount -t tmpfs -o mode=0755 tmpfs /run
    mkdir "$WORK"
    trap '(($? == 0)) || show_journals >&2' EXIT
    trap 'echo "failed in line $LINENO: $BASH_COMMAND" >&2' ERR
    set -E
    make_network
    make_laptop "$1"
    start_provider
    start_servers "$@"
    follow_page start/production.md
    check_gateway
    check_backup
    check_recovery
    follow_page operate/node-certificates.md
    follow_page operate/rehearse-a-replacement.md
    check_service
    check_limits
    check_audit
    check_folders_outside_the_unit
    echo "first-region: passed after $SECONDS s"
}

remove_cgroups() {
    local cgroup
    for cgroup in "${cgroups[@]}"; do
        [[ ! -d $cgroup ]] || find "$cgroup" -depth -type d -delete
    done
}

if [[ ${1:?name the program exequatur} == --inside ]]; then
    inside "${@:2}"
else
    mapfile -t cgroups < <(own_cgroups)
    cgroups=("${cgroups[@]/%//first-region-$$}")
    trap remove_cgroups EXIT
    unshare --mount --net --pid --fork --kill-child --mount-proc "${BASH_SOURCE[0]}" --inside "$(realpath "$1")" "${cgroups[@]}"
fi
