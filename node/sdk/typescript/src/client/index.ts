/**
 * Gets tokens for services from the regions of an Exequatur federation.
 *
 * - `client.ts`: the application, and the tokens that it keeps.
 * - `global_token.ts`: the only code that sends a person's global token, and only to the home region.
 * - `region.ts`: requests to one region, and its errors.
 */

export { Client, type ClientOptions, type Observation, type TokenOptions } from './client.js';
export type { Claims } from '../claims.js';
export type { Federation } from './global_token.js';
export { ExequaturError, LoginNeeded, Unavailable, type Credentials, type Token } from './region.js';
