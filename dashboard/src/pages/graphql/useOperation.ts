import { useEffect, useRef, useState } from "react";
import { execute } from "./execute";

interface State {
  running: boolean;
  results: number;
  latest?: string;
  error?: Error;
}

function parseVariables(text: string): unknown {
  try {
    return JSON.parse(text.trim() || "{}");
  } catch (error) {
    throw new Error(`The variables are not valid JSON: ${(error as Error).message}`, { cause: error });
  }
}

/** Runs one operation at a time, and keeps its latest result. */
export function useOperation() {
  const [state, setState] = useState<State>({ running: false, results: 0 });
  const current = useRef<AbortController>(null);
  useEffect(() => () => current.current?.abort(), []);

  function stop(error?: Error) {
    current.current?.abort();
    setState((old) => ({ ...old, running: false, error }));
  }

  async function run(query: string, variables: string) {
    current.current?.abort();
    current.current = new AbortController();
    const { signal } = current.current;
    setState({ running: true, results: 0 });
    try {
      for await (const result of execute(query, parseVariables(variables), signal)) {
        setState((old) => ({ ...old, results: old.results + 1, latest: JSON.stringify(result, null, 2) }));
      }
      if (!signal.aborted) stop();
    } catch (error) {
      if (!signal.aborted) stop(error as Error);
    }
  }
  return { ...state, run, stop };
}
