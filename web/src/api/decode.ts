// The JSON encoding of etcd's gateway: bytes are base64, 64-bit numbers are strings, and fields
// with default values are omitted. A decoder restores the defaults and the types.

export type Decoder<T> = (json: unknown) => T;
export type Decoded<D> = D extends Decoder<infer T> ? T : never;

/** A count, a size or a revision. */
export const int: Decoder<number> = (json) => Number(json ?? 0);
/** An id or a lease's TTL, which may need all 64 bits. */
export const big: Decoder<bigint> = (json) => BigInt((json ?? 0) as string | number);
export const bool: Decoder<boolean> = (json) => json === true;
export const text: Decoder<string> = (json) => (typeof json === "string" ? json : "");
export const bytes: Decoder<Uint8Array> = (json) => Uint8Array.fromBase64(text(json));

/** The first name is the default. */
export function enumeration<const T extends string>(...names: [T, ...T[]]): Decoder<T> {
  return (json) => (typeof json === "string" ? (json as T) : (names[int(json)] ?? names[0]));
}

export function list<T>(item: Decoder<T>): Decoder<T[]> {
  return (json) => (Array.isArray(json) ? json.map((element) => item(element)) : []);
}

export function optional<T>(present: Decoder<T>): Decoder<T | undefined> {
  return (json) => (json === undefined || json === null ? undefined : present(json));
}

export function message<Fields extends Record<string, Decoder<unknown>>>(
  fields: Fields,
): Decoder<{ [Name in keyof Fields]: Decoded<Fields[Name]> }> {
  const entries = Object.entries(fields);
  return (json) => {
    const source = (json ?? {}) as Record<string, unknown>;
    const decoded: Record<string, unknown> = {};
    for (const [name, decode] of entries) decoded[name] = decode(source[name]);
    return decoded as { [Name in keyof Fields]: Decoded<Fields[Name]> };
  };
}

export function encode(request: object): string {
  return JSON.stringify(request, (_name, value: unknown) => {
    if (value instanceof Uint8Array) return value.toBase64();
    return typeof value === "bigint" ? value.toString() : value;
  });
}
