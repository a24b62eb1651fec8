/** A real OpenID provider for the tests: `node provider.mjs PORT REDIRECT_URI…`. It accepts any name and password. */

import { createRequire } from "node:module";
import { resolve } from "node:path";

const [port, ...redirects] = process.argv.slice(2);
const installed = createRequire(resolve(".venv/web/index.js")).resolve("oidc-provider");
const { default: Provider } = await import(installed);

const provider = new Provider(`http://127.0.0.1:${port}`, {
  clients: [{ client_id: "curule", client_secret: "a secret", redirect_uris: redirects }],
  claims: { openid: ["sub"], groups: ["groups"] },
  pkce: { required: () => true },
  findAccount: (/** @type {unknown} */ _, /** @type {string} */ id) => ({
    accountId: id,
    claims: () => ({ sub: id, groups: id === "admin" ? ["operators"] : [] }),
  }),
});
provider.listen(Number(port), "127.0.0.1", () => console.log("listening"));
