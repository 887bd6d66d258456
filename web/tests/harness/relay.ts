// A TCP relay in front of a console, with which a test cuts the browser's connections.
import { once } from "node:events";
import { connect, createServer, type AddressInfo, type Socket } from "node:net";
import type { Site } from "./browser.ts";

export interface Relay {
  site: Site;
  /** Closes all connections, and refuses new ones until `mend`. */
  cut: () => void;
  mend: () => void;
}

/** The relay does not keep the process alive, so a test need not stop it. */
export async function startRelay({ base }: Site): Promise<Relay> {
  const url = new URL(base);
  const target = { host: url.hostname, port: Number(url.port) };
  const sockets = new Set<Socket>();
  let isCut = false;
  const forward = (from: Socket, to: Socket) => {
    sockets.add(from.unref());
    from.pipe(to);
    from.on("error", () => to.destroy());
    from.on("close", () => sockets.delete(from) && to.destroy());
  };
  const server = createServer((browser) => {
    if (isCut) return void browser.destroy();
    const upstream = connect(target);
    forward(browser, upstream);
    forward(upstream, browser);
  });
  await once(server.unref().listen(0, "127.0.0.1"), "listening");
  url.port = String((server.address() as AddressInfo).port);
  const cut = () => {
    isCut = true;
    for (const socket of sockets) socket.destroy();
  };
  return { site: { base: url.href }, cut, mend: () => (isCut = false) };
}
