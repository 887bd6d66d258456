// State that is shared by components in different parts of the page.
import { useEffect, useReducer } from "preact/hooks";

export interface Store<T> {
  get(): T;
  update(changes: Partial<T>): void;
  subscribe(listener: () => void): () => void;
}

export function createStore<T extends object>(initial: T): Store<T> {
  let state = initial;
  const listeners = new Set<() => void>();
  return {
    get: () => state,
    update(changes) {
      const names = Object.keys(changes) as (keyof T)[];
      if (names.every((name) => changes[name] === state[name])) return;
      state = { ...state, ...changes };
      for (const listener of listeners) listener();
    },
    subscribe(listener) {
      listeners.add(listener);
      return () => listeners.delete(listener);
    },
  };
}

export function useStore<T>(store: Store<T>): T {
  const [, render] = useReducer<number, void>((count) => count + 1, 0);
  const state = store.get();
  useEffect(() => {
    // The state may have changed between the render and this effect.
    if (store.get() !== state) render();
    return store.subscribe(() => render());
  }, [store]);
  return state;
}
