#!/usr/bin/env bash
# Cedar for JavaScript accepts a list of policies only if the list has one policy.
#
# Version:  @cedar-policy/cedar-wasm 4.13.0 (npm).
# Expected: `staticPolicies` is a text, a list or an object of policies, by the type `StaticPolicySet` of the package.
#           `policySetTextToParts` returns such a list.
# Seen:     each policy of a list gets the id `policy0`. With two policies, `isAuthorized` decides nothing and reports a
#           duplicate id.
# Remedy:   use an object whose keys are the ids.
#
# Needs Node.js 20 or later with npm. Exits with 0 while the behaviour is as described.
set -euo pipefail

dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
cd "$dir"
npm install --silent --no-audit --no-fund --prefix "$dir" @cedar-policy/cedar-wasm@4.13.0

cat >trial.cjs <<'JAVASCRIPT'
const cedar = require('@cedar-policy/cedar-wasm/nodejs');

const text = `
permit(principal, action == Action::"read", resource);
forbid(principal, action == Action::"delete", resource);
`;
const { policies } = cedar.policySetTextToParts(text);

function decide(form, staticPolicies) {
    const answer = cedar.isAuthorized({
        principal: { type: 'User', id: 'alice' },
        action: { type: 'Action', id: 'read' },
        resource: { type: 'Order', id: '1' },
        context: {},
        policies: { staticPolicies },
        entities: [],
    });
    const result = answer.type === 'success' ? answer.response.decision : answer.errors[0].message;
    console.log(`${form}: ${result}`);
    return result;
}

const results = [
    decide('a text with two policies', text),
    decide('a list of one policy', policies.slice(0, 1)),
    decide('a list of two policies', policies),
    decide('an object with two policies', { read: policies[0], delete: policies[1] }),
];
const expected = ['allow', 'allow', 'duplicate template or policy id `policy0`', 'allow'];
process.exit(results.join() === expected.join() ? 0 : 1);
JAVASCRIPT
node trial.cjs || { echo "The behaviour has changed." >&2; exit 1; }
