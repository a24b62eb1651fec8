/** Calls services through xds:///NAME. Each line of input is a call, and each line of output its result. */

const { createInterface } = require("node:readline");
const grpc = require("@grpc/grpc-js");

require("@grpc/grpc-js-xds").register();

/** @type {Record<string, grpc.Client>} */
const channels = {};

createInterface({ input: process.stdin }).on("line", (/** @type {string} */ line) => {
  const { service, method, headers, seconds } = JSON.parse(line);
  const metadata = grpc.Metadata.fromHttp2Headers(headers);
  const options = { deadline: Date.now() + seconds * 1000 };

  channels[service] ??= new grpc.Client(`xds:///${service}`, grpc.credentials.createInsecure());
  channels[service].makeUnaryRequest(method, Buffer.from, String, "", metadata, options, (error, answer) => {
    console.log(JSON.stringify(error ? `error: ${error.message}` : answer));
  });
});
