// A transform of the plain gRPC contract, without an SDK: it keeps active users and adds the domain of their address.

import { fileURLToPath } from "node:url";
import { loadPackageDefinition, Server, ServerCredentials } from "@grpc/grpc-js";
import { loadSync } from "@grpc/proto-loader";
import type { Record__Output as Row } from "./generated/conveyor_etl/common/Record.js";
import type { TransformResult } from "./generated/conveyor_etl/transform/TransformResult.js";
import type { TransformServiceHandlers } from "./generated/conveyor_etl/transform/TransformService.js";
import type { ProtoGrpcType } from "./generated/transform.js";

interface User {
  active?: boolean | null;
  email?: string | null;
}

function transform(row: Row): TransformResult {
  const user = JSON.parse(row.payload.toString()) as User;
  if (!user.active) {
    return { status: "TRANSFORM_STATUS_FILTERED" };
  }
  const domain = user.email?.split("@")[1];
  if (!domain) {
    return { status: "TRANSFORM_STATUS_ERROR", error_message: "the user has no valid email address" };
  }
  const payload = Buffer.from(JSON.stringify({ ...user, domain }));
  return { status: "TRANSFORM_STATUS_SUCCESS", output_records: [{ ...row, payload }] };
}

// The contract's other methods are optional.
const handlers: Pick<TransformServiceHandlers, "ProcessBatch"> = {
  ProcessBatch({ request }, respond) {
    const rows = request.input_batch?.records ?? [];
    respond(null, { results: rows.map((row) => ({ original_id: row.id, ...transform(row) })) });
  },
};

const includeDirs = [fileURLToPath(new URL("../../../../proto/proto", import.meta.url))];
const options = { includeDirs, keepCase: true, longs: String, enums: String, defaults: true };
const contract = loadPackageDefinition(loadSync("conveyor_etl/transform.proto", options)) as unknown as ProtoGrpcType;

const server = new Server();
server.addService(contract.conveyor_etl.transform.TransformService.service, handlers);
const address = `127.0.0.1:${process.env.CONVEYOR_SERVICE_PORT ?? "50051"}`;
server.bindAsync(address, ServerCredentials.createInsecure(), (error) => {
  if (error) {
    throw error;
  }
});
process.once("SIGTERM", () => {
  server.tryShutdown(() => process.exit());
});
