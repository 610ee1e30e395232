#!/usr/bin/env bash
# pydantic-ocsf refuses a valid event of the class API Activity whose activity is Unknown.
#
# Version:  pydantic-ocsf 3.0.0 (PyPI). ocsf-json-schema 1.2.0 supplies the schema for comparison.
# Expected: in OCSF 1.6.0, the class inherits `activity_id` 0 (Unknown) and 99 (Other) from the base event.
# Seen:     the model accepts 99, but fails for 0: "Input should be 1, 2, 3, 4 or 99".
# Remedy:   send 99 with an `activity_name`.
#
# Needs Python 3.10 or later with venv. Exits with 0 while the behaviour is as described.
set -euo pipefail

dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
cd "$dir"
python3 -m venv venv
venv/bin/pip install --quiet --disable-pip-version-check pydantic-ocsf==3.0.0 ocsf-json-schema==1.2.0 jsonschema==4.26.0

venv/bin/python - <<'PYTHON'
from jsonschema import Draft202012Validator
from ocsf.v1_6_0.events import ApiActivity
from ocsf_json_schema import OcsfJsonSchemaEmbedded, get_ocsf_schema
from pydantic import ValidationError

schema = OcsfJsonSchemaEmbedded(get_ocsf_schema(version="1.6.0"))
validator = Draft202012Validator(schema.get_class_schema(class_name="api_activity", profiles=[]))

for activity, expected in [(1, []), (99, []), (0, [("activity_id",)])]:
    event = {
        "category_uid": 6,
        "class_uid": 6003,
        "activity_id": activity,
        "type_uid": 600300 + activity,
        "severity_id": 1,
        "time": 1790000000000,
        "metadata": {"version": "1.6.0", "product": {"name": "example", "vendor_name": "example"}},
        "actor": {"app_name": "example"},
        "api": {"operation": "example"},
        "src_endpoint": {"name": "example"},
    }
    validator.validate(event)
    errors = []
    try:
        ApiActivity.model_validate(event)
    except ValidationError as error:
        errors = error.errors()
    print(f"activity_id {activity}: valid, pydantic-ocsf says {[error['msg'] for error in errors] or 'ok'}")
    assert [error["loc"] for error in errors] == expected, errors
PYTHON
