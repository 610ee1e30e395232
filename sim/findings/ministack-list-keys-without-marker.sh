#!/usr/bin/env bash
# MiniStack's KMS truncates the answer to `ListKeys`, and gives no marker for the rest.
#
# Version:  MiniStack 1.5.33 (PyPI).
# Expected: if `Truncated` is true, `NextMarker` is present (AWS KMS API Reference, `ListKeys`).
# Seen:     `Truncated` is true and `NextMarker` is missing, so the paginator of boto3 ends after the first page.
# Remedy:   keep fewer keys in the emulator than a page has. `exequatur keys doctor` asks for pages of 100, and fails
#           rather than take a part for the whole.
#
# Needs python3 with venv, and the free port 14566. Exits with 0 while the behaviour is as described.
set -euo pipefail

dir=$(mktemp -d)
server=
trap '[[ -z $server ]] || kill "$server"; wait; rm -rf "$dir"' EXIT
python3 -m venv "$dir/venv"
"$dir/venv/bin/pip" install --quiet --disable-pip-version-check ministack==1.5.33 boto3==1.43.106
BIND_HOST=127.0.0.1 GATEWAY_PORT=14566 "$dir/venv/bin/ministack" >"$dir/log" 2>&1 &
server=$!

"$dir/venv/bin/python" - <<'PYTHON'
import sys

import boto3
from botocore.config import Config

# The retries wait for the server.
config = Config(region_name="eu-central-1", retries={"mode": "standard", "max_attempts": 12}, proxies={})
keys = {"aws_access_key_id": "trial", "aws_secret_access_key": "secret"}
kms = boto3.client("kms", endpoint_url="http://127.0.0.1:14566", config=config, **keys)
for _ in range(3):
    kms.create_key()
pages = list(kms.get_paginator("list_keys").paginate(Limit=2))
found = sum(len(page["Keys"]) for page in pages)
print(f"the paginator finds {found} of 3 keys; the last page is truncated: {pages[-1]['Truncated']}")
sys.exit(0 if found == 2 and pages[-1]["Truncated"] else 1)
PYTHON
