// Downloads a snapshot. Closing the dialog cancels the transfer.
import { useState } from "preact/hooks";
import { api } from "../api/index.ts";
import { download } from "../lib/download.ts";
import { formatSize } from "../lib/format.ts";
import { useAction, useLoad } from "../lib/load.ts";
import { useSession } from "../lib/session.ts";
import type { Outcome } from "../ui/confirm.tsx";
import { Command, Dialog, ErrorNotice, Meter, Notice } from "../ui/index.ts";
import { useClosing } from "../ui/late-answers.tsx";
import { receiveSnapshot, type Progress } from "./receive.ts";

/** The endpoint of a member that answers. The command takes only one. */
async function liveEndpoint(endpoints: string[], signal: AbortSignal) {
  if (endpoints.length < 2) return endpoints[0];
  const { header, members } = await api.members({ linearizable: false }, signal);
  const urls = members.find(({ ID }) => ID === header.member_id)?.clientURLs ?? [];
  // An endpoint may lack its scheme.
  return endpoints.find((endpoint) => urls.some((url) => url.endsWith(endpoint))) ?? urls[0];
}

export function SnapshotDialog({ onClose, onDone }: Outcome) {
  const status = useLoad((signal) => api.status({}, signal), []).data;
  const [progress, setProgress] = useState<Progress>();
  const { endpoints } = useSession();
  const endpoint = useLoad((signal) => liveEndpoint(endpoints, signal), []).data ?? endpoints[0];
  const action = useAction();
  const closing = useClosing("Download");
  const receive = async () => {
    setProgress(undefined);
    const name = `snapshot-${new Date().toISOString().replace(/[-:]|\.\d+/g, "")}.db`;
    const file = await receiveSnapshot(api.snapshot(closing.signal), setProgress);
    closing.signal.throwIfAborted();
    download(name, [file]);
    onDone(`Received ${name} (${formatSize(file.size)}). See the browser's downloads.`);
    onClose();
  };
  const actions = (
    <>
      <button type="button" autofocus onClick={onClose}>
        Cancel
      </button>
      <button class="primary" disabled={action.isRunning} onClick={() => action.run(receive)}>
        Download
      </button>
    </>
  );
  return (
    <Dialog title="Download a snapshot?" onClose={onClose} actions={actions}>
      <p>
        {status && `The database takes ${formatSize(status.dbSize)}. `}
        Keep this page open until the transfer ends.
      </p>
      <Notice tone="warning">
        <strong>The file is not encrypted.</strong> It has all keys with their history, including
        secrets, and the hashes of all passwords.
      </Notice>
      {status?.leader === 0n && (
        <Notice tone="warning">The member has no leader, so it may lack the newest changes.</Notice>
      )}
      <Command of={{ run: "snapshot save snapshot.db", endpoint }} />
      {action.isRunning && (
        <div class="row transfer">
          <Meter fraction={progress ? progress.received / progress.total : 0} />
          <span class="number">
            {progress
              ? `${formatSize(progress.received)} of ${formatSize(progress.total)}`
              : "Starting…"}
          </span>
        </div>
      )}
      <ErrorNotice error={action.error} />
    </Dialog>
  );
}
