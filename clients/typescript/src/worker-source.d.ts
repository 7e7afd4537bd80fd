/** The bundle of worker/main.ts, which build.mjs writes. */
export declare const WORKER_SOURCE: string;
