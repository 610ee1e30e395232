#!/usr/bin/env bash
# Ceph's object gateway honours `If-None-Match: *` only in a bucket without versions.
#
# Version:  radosgw 16.2.15 (Debian 12).
# Expected: a second PUT of a name with `If-None-Match: *` gets status 412, as in RFC 9110 section 13.1.2, and as
#           MinIO and SeaweedFS answer in every bucket.
# Seen:     412 in a plain bucket, but 200 and a new version in a bucket with versions. Every bucket with Object Lock
#           has versions.
# Remedy:   read a name before writing it. That leaves a short time in which two writers both succeed.
#
# Needs Debian 12 with apt's package lists, curl, and the free ports 13300 and 17480. Installs nothing outside a
# temporary folder. Exits with 0 while the behaviour is as described.
set -euo pipefail

dir=$(mktemp -d)
servers=()
trap 'kill -KILL "${servers[@]}" 2>/dev/null || true; wait 2>/dev/null; rm -rf "$dir"' EXIT
cd "$dir"
mkdir partial mon osd rgw
apt-get -qq -o APT::Sandbox::User=root -o Debug::NoLocking=1 -o "Dir::Cache::archives=$dir" \
    install --download-only --reinstall --no-install-recommends \
    {radosgw,ceph-mon,ceph-osd,ceph-base,ceph-common}'=16.2.15*' >log
for package in *.deb; do dpkg-deb --extract "$package" root; done

libraries=$(echo "$dir"/root/usr/lib/*-linux-gnu*)
export PATH=$dir/root/usr/bin:$PATH PYTHONPATH=$dir/root/usr/lib/python3/dist-packages CEPH_CONF=$dir/ceph.conf
export LD_LIBRARY_PATH=$libraries:$libraries/ceph:${libraries/usr\/lib/lib}:$dir/root/usr/lib
fsid=5d0f4c52-6d53-4f0b-8a59-3b1c7e2a9f10
cat >ceph.conf <<CONFIGURATION
[global]
fsid = $fsid
mon host = v2:127.0.0.1:13300
public addr = 127.0.0.1
auth cluster required = none
auth service required = none
auth client required = none
ms mon client mode = crc
run dir = $dir
log file = $dir/\$name.log
mon cluster log file = $dir/cluster.log
plugin dir = $libraries/ceph
erasure code dir = $libraries/ceph/erasure-code
osd class dir = $libraries/rados-classes
mon data = $dir/mon
osd data = $dir/osd
osd objectstore = memstore
osd crush chooseleaf type = 0
osd pool default size = 1
osd pool default pg num = 1
rgw data = $dir/rgw
rgw frontends = beast endpoint=127.0.0.1:17480
CONFIGURATION

serve() {
    "$@" --foreground >>log 2>&1 &
    servers+=($!)
}
monmaptool --create --addv a '[v2:127.0.0.1:13300]' --fsid "$fsid" monmap >>log
ceph-mon --mkfs --id a --monmap monmap >>log 2>&1
serve ceph-mon --id a
timeout 120 /usr/bin/python3 root/usr/bin/ceph osd create >>log 2>&1
ceph-osd --mkfs --id 0 >>log 2>&1
serve ceph-osd --id 0
serve radosgw
curl --silent --noproxy '*' --retry 120 --retry-delay 1 --retry-connrefused http://127.0.0.1:17480 >>log
radosgw-admin user create --uid=trial --display-name=trial --access-key=trial --secret-key=secret >>log 2>&1

# Sends a PUT, and prints its status: PATH BODY [OPTION]...
put() {
    curl --silent --noproxy '*' --output /dev/null --write-out '%{http_code}' --request PUT --data-binary "$2" \
        --aws-sigv4 aws:amz:us-east-1:s3 --user trial:secret --header 'Content-Type: text/plain' \
        --header 'x-amz-content-sha256: UNSIGNED-PAYLOAD' "${@:3}" "http://127.0.0.1:17480/$1"
}
twice() {
    echo "$(put "$1/file" first --header 'If-None-Match: *') $(put "$1/file" second --header 'If-None-Match: *')"
}

[[ $(put plain '') == 200 && $(put locked '' --header 'x-amz-bucket-object-lock-enabled: true') == 200 ]]
plain=$(twice plain)
locked=$(twice locked)
radosgw --version
echo "two conditional writes in a plain bucket: $plain; in a bucket with Object Lock: $locked"
if [[ $plain != '200 412' || $locked != '200 200' ]]; then
    echo "The behaviour has changed."
    exit 1
fi
