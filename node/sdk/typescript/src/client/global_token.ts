/**
 * A person's global token is personal data, and only the person's home region may receive it.
 *
 * So the token itself determines where it is sent. `GlobalToken` is the only code that sends it. It finds the
 * home region first, and no method has a parameter for another destination.
 */

import { type Claims, isObject, unverifiedClaims } from '../claims.js';
import { ExequaturError, type Region, type Token } from './region.js';

const TOKEN_EXCHANGE = 'urn:ietf:params:oauth:grant-type:token-exchange';
const TOKEN_TYPE = 'urn:ietf:params:oauth:token-type:';
/** The number of subjects in a row for which an entry of the file must name the wrong region before it is paused. */
const WRONG_SUBJECTS = 3;
/** The time for which such an entry is not used. */
const WRONG_PAUSE_SECONDS = 60;

/** The content of the file that `exequatur config export` writes. */
export interface Federation {
  regions: Record<string, { issuer: string }>;
  /** For each provider, by its issuer, how its tokens name the home region. */
  home_regions: Record<string, HomeRule & { services?: { fixed: string; when: Condition } }>;
}

type HomeRule = ClaimRule | { fixed: string };

interface ClaimRule {
  from: string;
  map: Record<string, string>;
  /** The rule for tokens without the claim. */
  otherwise?: ClaimRule;
  missing?: string;
}

/** A condition on claims. With `at` alone, the claim must exist. */
interface Condition {
  any?: Condition[];
  all?: Condition[];
  not?: Condition;
  at?: string;
  one_of?: string[];
  starts_with?: string;
  ends_with?: string;
  same_as?: string;
  /** The claim is this text followed by that of `same_as`, in any letter case. */
  beginning?: string;
  ending?: string;
}

/** Says which region is the home region, by `home_regions` of the federation's file. */
export class HomeRegions {
  readonly #providers: Map<string, Federation['home_regions'][string]>;
  readonly #wrong = new Map<string, Set<string>>();
  readonly #pausedUntil = new Map<string, number>();

  constructor(providers: Federation['home_regions']) {
    this.#providers = new Map(Object.entries(providers));
  }

  /** Returns the home region, and the entry that names it: the provider, and its claim with the value. */
  find(claims: Claims, mayBeService: boolean): { name: string; entry: string } {
    const issuer = typeof claims['iss'] === 'string' ? claims['iss'] : '';
    const rule = this.#providers.get(issuer);
    if (!rule) {
      throw new ExequaturError(
        `the global token is not sent, because \`home_regions\` does not contain its issuer \`${issuer}\`: it has ` +
          `${[...this.#providers.keys()]}. Get the file from a region that accepts this provider`,
      );
    }
    const services = mayBeService && rule.services && holds(rule.services.when, claims) ? rule.services : undefined;
    const applied: HomeRule = services ?? ('from' in rule ? decidingRule(rule, claims) : rule);
    const from = 'from' in applied ? applied.from : 'iss';
    const values = 'from' in applied ? homeValues(claims, applied.from) : [Boolean(services)];
    const homes = (mapping: { map: Record<string, string>; missing?: string }) =>
      new Map<unknown, string | undefined>([...Object.entries(mapping.map), [undefined, mapping.missing]]);
    const names = values.map((value) => ('from' in applied ? homes(applied).get(value) : applied.fixed));
    const name = new Set(names).size === 1 ? names[0] : undefined;
    if (name === undefined) {
      throw new ExequaturError(
        'the global token is not sent, because its home region is unknown: compare the claim ' +
          `\`${from}\` with \`home_regions\`, and get the newest file from the operators`,
      );
    }
    const entry = JSON.stringify([issuer, from, values]);
    if (performance.now() < (this.#pausedUntil.get(entry) ?? -Infinity)) {
      throw new ExequaturError(
        `the global token is not sent, because \`${name}\` was not the home region of the last ${WRONG_SUBJECTS} ` +
          'such subjects, although `home_regions` names it: get the newest file from the operators. The client tries ' +
          `again within ${WRONG_PAUSE_SECONDS} s`,
      );
    }
    return { name, entry };
  }

  /** Records that an entry has named the right region. */
  confirm(entry: string): void {
    this.#wrong.delete(entry);
  }

  /** Records that an entry has named the wrong region. One subject may have moved; several show a wrong file. */
  doubt(entry: string, subject: string): void {
    const subjects = (this.#wrong.get(entry) ?? new Set<string>()).add(subject);
    this.#wrong.set(entry, subjects);
    if (subjects.size < WRONG_SUBJECTS) return;
    this.#wrong.delete(entry);
    this.#pausedUntil.set(entry, performance.now() + 1000 * WRONG_PAUSE_SECONDS);
  }
}

/** Returns the rule of the first claim that is not certainly absent, or else the last rule. */
function decidingRule(rule: ClaimRule, claims: Claims): ClaimRule {
  const isAbsent = homeValues(claims, rule.from).includes(undefined);
  return isAbsent && rule.otherwise ? decidingRule(rule.otherwise, claims) : rule;
}

/** Returns the values of the claim that names the home region: `undefined` if it is missing, none if it is unreadable. */
function homeValues(claims: Claims, pointer: string): unknown[] {
  const found = member(claims, pointer);
  if (found === undefined) {
    const steps = pointer.split('/');
    const parents = steps.slice(2).map((_, index) => member(claims, steps.slice(0, index + 2).join('/')));
    const isReadable = parents.every((parent) => isObject(parent ?? {}));
    // The provider keeps such a claim elsewhere (OpenID Connect Core section 5.6.2; Entra's `hasgroups`).
    const hasGroups = claims['hasgroups'] === true || claims['hasgroups'] === 'true';
    const isElsewhere =
      member(claims, `/_claim_names/${steps[1]}`) !== undefined || (steps[1] === 'groups' && hasGroups);
    return isReadable && !isElsewhere ? [undefined] : [];
  }
  if (Array.isArray(found)) return found;
  return isObject(found) && Object.values(found).every(isObject) ? Object.keys(found) : [found];
}

/** A global token, which only the home region receives. In a failover, its balancer passes it to a stand-in. */
export class GlobalToken {
  readonly home: Region;
  readonly #entry: string;
  readonly #subject: unknown;
  readonly #homes: HomeRegions;
  readonly #parameters: { subject_token: string; subject_token_type: string };

  constructor(
    text: string,
    kind: string = 'access_token',
    claims: Claims | undefined,
    homes: HomeRegions,
    region: (name: string) => Region,
  ) {
    const own = unverifiedClaims(text);
    const known = own ?? claims;
    if (!known) {
      throw new ExequaturError("the global token is not a JWT: pass the claims of the person's ID token as `claims`");
    }
    const { name, entry } = homes.find(known, own !== undefined);
    this.#subject = known['sub'];
    this.home = region(name);
    this.#entry = entry;
    this.#homes = homes;
    this.#parameters = { subject_token: text, subject_token_type: TOKEN_TYPE + kind };
  }

  /** Returns a token for a service of the home region. */
  exchangeForService(resource: string, scope: string | undefined): Promise<Token> {
    return this.#askHome({ resource, scope, ...this.#parameters });
  }

  /** Returns a border grant for another region. Stand-ins issue none. */
  async exchangeForGrant(issuer: string, scope: string | undefined, purpose: string | undefined): Promise<string> {
    const details = purpose && JSON.stringify([{ type: 'exequatur_purpose', purpose }]);
    const target = { audience: issuer, scope, authorization_details: details };
    return (await this.#askHome({ ...target, ...this.#parameters })).access_token;
  }

  async #askHome(parameters: Record<string, string | undefined>): Promise<Token> {
    try {
      const token = await this.home.request(TOKEN_EXCHANGE, parameters);
      this.#homes.confirm(this.#entry);
      return token;
    } catch (error) {
      if (error instanceof ExequaturError && error.id === 'home_region_elsewhere') {
        const digest = await crypto.subtle.digest('SHA-256', new TextEncoder().encode(JSON.stringify([this.#subject])));
        this.#homes.doubt(this.#entry, String(new Uint8Array(digest)));
      }
      throw error;
    }
  }
}

/** Returns whether claims meet a condition of the federation's file. */
function holds(condition: Condition, claims: Claims): boolean {
  const { any, all, not, at, one_of, starts_with, ends_with, same_as, beginning, ending } = condition;
  if (any) return any.some((one) => holds(one, claims));
  if (all) return all.every((one) => holds(one, claims));
  if (not) return !holds(not, claims);
  const value = at === undefined ? undefined : member(claims, at);
  if (one_of) return ['string', 'number', 'boolean'].includes(typeof value) && one_of.includes(String(value));
  if (starts_with !== undefined) return typeof value === 'string' && value.startsWith(starts_with);
  if (ends_with !== undefined) return typeof value === 'string' && value.endsWith(ends_with);
  if (same_as !== undefined) {
    const other = member(claims, same_as);
    if (ending !== undefined) return typeof other === 'string' && value === other + ending;
    if (beginning !== undefined) {
      if (typeof value !== 'string' || typeof other !== 'string' || !value.startsWith(beginning)) return false;
      return lowerAscii(value.slice(beginning.length)) === lowerAscii(other);
    }
    return value !== undefined && JSON.stringify(value) === JSON.stringify(other);
  }
  if (at !== undefined && Object.keys(condition).length === 1) return value !== undefined;
  throw new ExequaturError(
    'the global token is not sent, because `home_regions` has an unknown rule: update the library',
  );
}

/** Ignores case as a region does. With `toLowerCase`, a name with the Kelvin sign would equal a service's with `k`. */
function lowerAscii(text: string): string {
  return text.replace(/[A-Z]/g, (letter) => letter.toLowerCase());
}

/** Returns the value at a JSON Pointer (RFC 6901). */
function member(claims: Claims, pointer: string): unknown {
  let found: unknown = claims;
  for (const name of pointer.split('/').slice(1)) {
    const key = name.replaceAll('~1', '/').replaceAll('~0', '~');
    found = isObject(found) && Object.hasOwn(found, key) ? found[key] : undefined;
  }
  return found;
}
