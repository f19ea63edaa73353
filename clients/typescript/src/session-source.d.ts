/** session.ts and its imports as one script, which a bundler takes along. build.js writes it. */
export const source: string;
