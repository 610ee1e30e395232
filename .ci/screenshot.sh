#!/usr/bin/env bash
# Renews the picture in the README: the status page at the end of the demo, which must be built.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."

.ci/install.sh long-packages javascript
coproc DEMO { exec target/demo/exequatur-dev demo --output json; }
demo=$!
trap 'kill "$demo"; wait' EXIT
read -r report <&"${DEMO[0]}"
page=$(jq --raw-output .status_page <<<"$report")'?paused'
# The lost region needs a moment to catch up.
until [[ $(curl --silent --show-error --noproxy '*' "$page") == *'needs attention'*'region return'* ]]; do
    ((SECONDS < 600))
    sleep 1
done
node sim/system/third-party/js/status_page.mjs "$(command -v chromium)" "$page" target/status >/dev/null
cp target/status-top.png node/docs/status-page.png
