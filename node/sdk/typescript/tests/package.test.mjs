// What each half of the package needs.

import { cpSync, mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { test } from 'node:test';
import { fileURLToPath, pathToFileURL } from 'node:url';

const PACKAGE = fileURLToPath(new URL('..', import.meta.url));

for (const [half, peer] of [['client', 'oauth4webapi'], ['verify', 'jose']]) {
  test(`exequatur-sdk/${half} needs only ${peer}`, async (context) => {
    const copy = mkdtempSync(join(tmpdir(), 'exequatur-sdk-'));
    context.after(() => rmSync(copy, { recursive: true }));
    // Other tests write and remove their examples in `dist` meanwhile.
    const filter = (path) => !path.startsWith(join(PACKAGE, 'dist/example'));
    for (const part of ['package.json', 'dist', `node_modules/${peer}`]) {
      cpSync(join(PACKAGE, part), join(copy, part), { recursive: true, filter });
    }
    await import(pathToFileURL(join(copy, 'dist', half, 'index.js')));
  });
}
