// Collects a snapshot in blobs, which the browser keeps outside the page and may move to disk.
//
// Invariant: only a complete snapshot is returned. A proxy may end a broken stream without an error.
import type { SnapshotResponse } from "../api/index.ts";

/** The most bytes that the page holds before it passes them to the browser. */
const MAX_PENDING_BYTES = 8 << 20;

/** The last message is the SHA-256 of the database, which a restore verifies. */
const CHECKSUM_BYTES = 32;

export interface Progress {
  received: number;
  total: number;
}

export async function receiveSnapshot(
  messages: AsyncIterable<SnapshotResponse>,
  onProgress: (progress: Progress) => void,
): Promise<Blob> {
  const parts: Blob[] = [];
  const pending: Uint8Array[] = [];
  let [received, stored, total] = [0, 0, 0];
  for await (const { blob, remaining_bytes } of messages) {
    total ||= blob.length + remaining_bytes + CHECKSUM_BYTES;
    received += blob.length;
    pending.push(blob);
    if (received - stored < MAX_PENDING_BYTES) continue;
    parts.push(await store(pending.splice(0)));
    stored = received;
    onProgress({ received, total });
  }
  if (!total || received !== total) throw new Error("the snapshot arrived incomplete; try again");
  return store([...parts, ...pending]);
}

async function store(parts: (Blob | Uint8Array)[]): Promise<Blob> {
  try {
    const blob = new Blob(parts as BlobPart[], { type: "application/octet-stream" });
    // Only a read waits until the blob is stored, and shows whether that has failed.
    await blob.slice(-1).arrayBuffer();
    return blob;
  } catch {
    throw new Error("the browser has no room for the snapshot; use the command instead");
  }
}
