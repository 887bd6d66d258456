// Runs a search page by page, until it has enough matches, reaches the end, or is stopped.

import { useEffect, useRef, useState } from "preact/hooks";
import { api, type ApiError, type FindMatch, type FindRequest } from "../../api/index.ts";
import { toApiError } from "../../api/index.ts";
import { browse } from "../quorum.ts";

/** The most matches that are held and shown at a time. */
export const MATCHES_MAX = 300;

export interface Results {
  matches: FindMatch[];
  /** The number of matches before those in `matches`. */
  skipped: number;
  searched: number;
  keys: number;
  /** Where the search continues. Undefined when it has reached the end. */
  next: Uint8Array | undefined;
  isRunning: boolean;
  error?: ApiError;
}

const START: Results = {
  matches: [],
  skipped: 0,
  searched: 0,
  keys: 0,
  next: new Uint8Array(),
  isRunning: true,
};

async function search(
  request: FindRequest,
  from: Results,
  signal: AbortSignal,
  show: (results: Results) => void,
) {
  let results: Results = { ...from, isRunning: true, error: undefined };
  try {
    while (results.next && results.matches.length < MATCHES_MAX) {
      show(results);
      const limit = MATCHES_MAX - results.matches.length;
      const page = await browse(api.find, { ...request, start: results.next, limit }, signal);
      results = {
        ...results,
        matches: [...results.matches, ...page.matches],
        searched: results.searched + page.searched,
        keys: page.keys,
        next: page.next.length > 0 ? page.next : undefined,
      };
    }
  } catch (thrown) {
    if (!signal.aborted) results.error = toApiError(thrown);
  }
  show({ ...results, isRunning: false });
}

/** Searches once. For another request, the caller mounts another component. */
export function useSearch(request: FindRequest) {
  const [results, setResults] = useState(START);
  const controller = useRef<AbortController>(null);
  const stop = () => controller.current?.abort();
  const resume = () => {
    controller.current = new AbortController();
    const isFull = results.matches.length >= MATCHES_MAX;
    const skipped = results.skipped + results.matches.length;
    const from = isFull ? { ...results, matches: [], skipped } : results;
    void search(request, from, controller.current.signal, setResults);
  };
  useEffect(() => {
    resume();
    return stop;
  }, []);
  return { results, stop, resume };
}
