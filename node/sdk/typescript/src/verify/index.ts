// Verifies the access tokens of a region in a service.

export { Access, Refusal, type Reason } from './answers.js';
export type { Credentials } from './http.js';
export type { Request, Status } from './service.js';
export { Verifier, type VerifierOptions } from './verifier.js';
