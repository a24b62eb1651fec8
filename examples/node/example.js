// Registers a service, finds it, and stores a key, with the package `consul`.
import Consul from "consul";

/** @typedef {{ Node: { Address: string }, Service: { Port: number } }} Instance */

const given = process.env.CONSUL_HTTP_ADDR ?? "127.0.0.1:8500";
const address = new URL(given.includes("://") ? given : `http://${given}`);
const client = new Consul({ host: address.hostname, port: Number(address.port) });
await client.agent.service.register({ name: "node-web", port: 8080 });

/** @type {Instance[]} */
const instances = await client.health.service({ service: "node-web", passing: true });
for (const instance of instances) {
  console.log(`node-web is at ${instance.Node.Address}:${instance.Service.Port}`);
}

await client.kv.set("greeting/node", "hello");
