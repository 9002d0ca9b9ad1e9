import { once } from "node:events";
import { readFileSync } from "node:fs";
import { createServer } from "node:http";
import { Agent, request } from "node:https";
import type { AddressInfo } from "node:net";
import { pipeline } from "node:stream";
import { setting } from "./conveyorctl";

const PREFIX = "/tools/conveyor/";

/** A reverse proxy that removes a path prefix, and answers 502 while the router `target` is down. */
export async function startProxy() {
  const routers = setting("CONVEYOR_ENDPOINT").split(",");
  const agent = new Agent({ ca: readFileSync(setting("CONVEYOR_CA")) });
  const server = createServer((incoming, outgoing) => {
    const { url = "", method } = incoming;
    if (!url.startsWith(PREFIX)) return void outgoing.writeHead(404).end();
    const headers = { ...incoming.headers, "x-forwarded-proto": "http" };
    const upstream = request(
      `${routers[proxy.target - 1]}/${url.slice(PREFIX.length)}`,
      { method, headers, agent },
      (answer) => {
        // The browser may have left already, and `pipeline` throws for a closed stream.
        if (outgoing.destroyed) return void upstream.destroy();
        outgoing.writeHead(answer.statusCode!, answer.headers);
        pipeline(answer, outgoing, () => upstream.destroy());
      },
    );
    upstream.on("error", () => (outgoing.headersSent ? outgoing.destroy() : outgoing.writeHead(502).end()));
    incoming.pipe(upstream);
  });
  await once(server.listen(0, "127.0.0.1"), "listening");
  const proxy = {
    url: `http://127.0.0.1:${(server.address() as AddressInfo).port}${PREFIX}`,
    target: 1,
    close: () => server.close().closeAllConnections(),
  };
  return proxy;
}
