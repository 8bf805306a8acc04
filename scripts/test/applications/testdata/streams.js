// A gRPC server and client with grpc-js. grpc_test.go describes their arguments and messages.
const grpc = require("@grpc/grpc-js");

const path = "/t.T/Do";
const keep = (bytes) => bytes;

function respond(stream) {
  stream.once("data", (request) => {
    const name = request.toString();
    if (name === "early") {
      for (let i = 0; i < 20; i++) stream.write(Buffer.alloc(10_000));
      return stream.end();
    }
    setTimeout(() => {
      stream.write(Buffer.from("x"));
      if (name !== "hang") stream.end();
    }, name === "slow" ? 100 : 0);
  });
}

function serve(port) {
  const server = new grpc.Server({ "grpc.max_concurrent_streams": 4 });
  server.register(path, respond, keep, keep, "bidi");
  server.bindAsync("0.0.0.0:" + port, grpc.ServerCredentials.createInsecure(), (error) => {
    if (error) throw error;
  });
}

async function call(client, request) {
  const stream = client.makeBidiStreamRequest(path, keep, keep);
  const status = new Promise((resolve) => stream.on("status", resolve));
  let count = 0;
  stream.write(Buffer.from(request));
  try {
    for await (const _ of stream) {
      count++;
      if (request === "hang") console.log("started");
      await new Promise((resolve) => setTimeout(resolve, 10));
    }
  } catch {
    // The status has the error.
  }
  return `status ${(await status).code} after ${count}`;
}

const [mode, target, request, count] = process.argv.slice(2);
if (mode === "serve") {
  serve(target);
} else {
  const client = new grpc.Client(target, grpc.credentials.createInsecure());
  Promise.all(Array.from({ length: Number(count) }, () => call(client, request))).then((lines) => {
    process.stdout.write(lines.join("\n") + "\n", () => process.exit());
  });
}
