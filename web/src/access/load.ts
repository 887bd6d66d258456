// Loads users and roles. The API returns one user or one role per request.
import { api, toApiError } from "../api/index.ts";
import { mergeDuplicates, ROOT, type Grant } from "./rules.ts";

/** The details of more users, or of more roles, are loaded only when they are selected. */
const MAX_LOADED = 500;
const MAX_CONCURRENT_REQUESTS = 4;

export interface Directory {
  isAuthEnabled: boolean;
  /** Set if the caller lacks the role root. The directory then has only this user's data. */
  restrictedTo?: string;
  userNames: string[];
  /** It has the role root if a user has that role, which need not be created. */
  roleNames: string[];
  isRootRoleCreated?: boolean;
  /** The roles of the users that are loaded. */
  users: Map<string, string[]>;
  /** The permissions of the roles that are loaded. */
  roles: Map<string, Grant[]>;
}

export interface Account {
  roles: string[];
  grants: Grant[];
}

/** The last directory of all users, and the state of the cluster that it belongs to. */
let cached: { version: string; directory: Directory } | undefined;

/** Returns the current directory. It is the same object for as long as nothing has changed. */
export async function loadDirectory(signal: AbortSignal): Promise<Directory> {
  try {
    // The version is read first, so that a change during the load outdates the result.
    const { header, enabled, authRevision } = await api.authStatus({}, signal);
    const version = [header.cluster_id, header.raft_term, enabled, authRevision].join();
    // This request also shows whether the user may see the cached directory.
    const userNames = (await api.users({}, signal)).users;
    if (cached?.version === version) return cached.directory;
    const created = (await api.roles({}, signal)).roles;
    const users = await loadEach(userNames.slice(0, MAX_LOADED), (name) => rolesOf(name, signal));
    const hasRoot = [...users.values()].some((roles) => roles.includes(ROOT));
    const isRootRoleCreated = created.includes(ROOT);
    const roleNames = hasRoot && !isRootRoleCreated ? [ROOT, ...created] : created;
    const roles = await loadEach(roleNames.slice(0, MAX_LOADED), (role) => grantsOf(role, signal));
    const lists = { userNames, roleNames, users, roles };
    cached = { version, directory: { isAuthEnabled: enabled, isRootRoleCreated, ...lists } };
    return cached.directory;
  } catch (thrown) {
    if (toApiError(thrown).kind !== "refused") throw thrown;
    return loadOwnDirectory(signal);
  }
}

async function loadOwnDirectory(signal: AbortSignal): Promise<Directory> {
  const { user } = await api.overview({}, signal);
  const roleNames = await rolesOf(user, signal);
  const roles = await loadEach(roleNames, (role) => grantsOf(role, signal));
  const users = new Map([[user, roleNames]]);
  return { isAuthEnabled: true, restrictedTo: user, userNames: [user], roleNames, users, roles };
}

/** Loads the current permissions of one user. */
export async function loadAccount(name: string, signal: AbortSignal): Promise<Account> {
  return loadRoles(await rolesOf(name, signal), signal);
}

export async function loadRoles(roles: string[], signal: AbortSignal): Promise<Account> {
  const grants = await loadEach(roles, (role) => grantsOf(role, signal));
  return { roles, grants: [...grants.values()].flat() };
}

/** A user's permissions, or undefined if the directory has not loaded all of them. */
export function accountIn({ users, roles }: Directory, name: string): Account | undefined {
  const own = users.get(name);
  if (!own?.every((role) => role === ROOT || roles.has(role))) return undefined;
  return { roles: own, grants: own.flatMap((role) => roles.get(role) ?? []) };
}

export function holdersOf(directory: Directory, role: string): string[] {
  return [...directory.users].filter(([, roles]) => roles.includes(role)).map(([name]) => name);
}

async function rolesOf(name: string, signal: AbortSignal): Promise<string[]> {
  return (await api.user({ name }, signal)).roles;
}

export async function grantsOf(role: string, signal: AbortSignal): Promise<Grant[]> {
  // The role root may do everything, whatever it lists, and also if it was never created.
  if (role === ROOT) return [];
  const { perm } = await api.role({ role }, signal);
  return mergeDuplicates(perm).map((permission) => ({ ...permission, role }));
}

/** Keeps the order of `names`, and leaves out those that do not exist (any more). */
async function loadEach<T>(names: string[], load: (name: string) => Promise<T>) {
  const loaded = new Map<string, T>();
  const loadOne = (name: string) =>
    load(name).catch((thrown: unknown) => {
      if (/^(user|role) name not found$/.test(toApiError(thrown).message)) return undefined;
      throw thrown;
    });
  for (let at = 0; at < names.length; at += MAX_CONCURRENT_REQUESTS) {
    const batch = names.slice(at, at + MAX_CONCURRENT_REQUESTS);
    const values = await Promise.all(batch.map(loadOne));
    batch.forEach((name, i) => values[i] !== undefined && loaded.set(name, values[i]));
  }
  return loaded;
}
