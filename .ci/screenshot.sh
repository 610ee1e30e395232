#!/usr/bin/env bash
# Renews the picture in the README: the status page at the end of the demo, which must be built.
# EXEQUATUR_PROGRAMS names another directory with the programs than that of `make demo`.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."

.ci/install.sh long-packages javascript
coproc DEMO { exec "${EXEQUATUR_PROGRAMS:-target/demo}/exequatur-dev" demo --output json; }
demo=$!
trap 'kill "$demo"; wait' EXIT
read -r report <&"${DEMO[0]}"
page=$(jq --raw-output .status_page <<<"$report")'?paused'
node sim/system/third-party/js/status_page.mjs "$(command -v chromium)" "$page" target/status >/dev/null
cp target/status-top.png node/docs/status-page.png
