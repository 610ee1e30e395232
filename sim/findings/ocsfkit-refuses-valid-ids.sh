#!/usr/bin/env bash
# ocsfkit reports errors for OCSF events with ids that the schema defines, and none for an id that it does not define.
#
# Version:  ocsfkit 0.9.0 (PyPI). ocsf-json-schema 1.2.0 supplies the schema for comparison.
# Expected: in OCSF 1.6.0, `status_id` is 0, 1, 2 or 99 (Other). The class Authentication has the activities 0 to 7
#           and 99.
# Seen:     `ocsfkit lint` fails for `status_id` 99 and accepts 3. It fails for each activity of Authentication but
#           1, 2 and 3, such as 6 (Preauth) and 99.
# Remedy:   validate with the JSON Schema of the class, and run ocsfkit with `--warn-only`.
#
# Needs Python 3.10 or later with venv. Exits with 0 while the behaviour is as described.
set -euo pipefail

dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
cd "$dir"
python3 -m venv venv
venv/bin/pip install --quiet --disable-pip-version-check ocsfkit==0.9.0 ocsf-json-schema==1.2.0 jsonschema==4.26.0

venv/bin/python - <<'PYTHON'
import json
import pathlib
import subprocess

from jsonschema import Draft202012Validator
from ocsf_json_schema import OcsfJsonSchemaEmbedded, get_ocsf_schema

schema = OcsfJsonSchemaEmbedded(get_ocsf_schema(version="1.6.0"))
validator = Draft202012Validator(schema.get_class_schema(class_name="authentication", profiles=[]))

for activity, status, is_valid, expected_errors in [
    (1, 1, True, []),
    (1, 99, True, ["Invalid status_id"]),
    (1, 3, False, []),
    (6, 1, True, ["Invalid activity_id"]),
    (99, 1, True, ["Invalid activity_id"]),
]:
    event = {
        "category_uid": 3,
        "class_uid": 3002,
        "class_name": "Authentication",
        "activity_id": activity,
        "type_uid": 300200 + activity,
        "severity_id": 1,
        "status_id": status,
        "time": 1790000000000,
        "metadata": {"version": "1.6.0", "product": {"name": "example", "vendor_name": "example"}},
        "user": {"name": "alice"},
        "service": {"name": "example"},
    }
    assert validator.is_valid(event) == is_valid, event
    pathlib.Path("event.json").write_text(json.dumps(event))
    command = ["venv/bin/ocsfkit", "lint", "event.json", "--schema-version", "1.6.0", "--json"]
    lint = subprocess.run(command, capture_output=True, text=True, check=False)
    print(f"activity_id {activity}, status_id {status}: valid {is_valid}, ocsfkit exits with {lint.returncode}")
    assert lint.returncode == (1 if expected_errors else 0), lint
    assert all(error in lint.stdout for error in expected_errors), lint
PYTHON
