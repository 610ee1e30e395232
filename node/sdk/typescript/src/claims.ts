// Claims, for clients and services.

export type Claims = Record<string, any>;

export function isObject(value: unknown): value is Claims {
  return typeof value === 'object' && value !== null && !Array.isArray(value);
}

/** Returns the claims of a JWT without checking its signature, or undefined for another token. */
export function unverifiedClaims(token: string): Claims | undefined {
  try {
    const payload = atob((token.split('.')[1] ?? '').replaceAll('-', '+').replaceAll('_', '/'));
    const claims: unknown = JSON.parse(new TextDecoder().decode(Uint8Array.from(payload, (c) => c.charCodeAt(0))));
    return isObject(claims) ? claims : undefined;
  } catch {
    return undefined;
  }
}
