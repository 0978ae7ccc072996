// Runs oidc-provider with the files that provider.py wrote to the working directory.

const fs = require("node:fs");
const https = require("node:https");
const { default: Provider } = require("oidc-provider");

// The settings are read on every use, so that a test can change accounts and lifetimes without a restart.
const settings = () => JSON.parse(fs.readFileSync("settings.json"));
const { issuer, address, port, clients, key, minimal } = settings();

const provider = new Provider(issuer, {
  clients,
  jwks: { keys: [key] },
  cookies: { keys: ["test"] },
  claims: { openid: ["sub"], email: ["email", "email_verified"], profile: ["name"], groups: ["groups"] },
  conformIdTokenClaims: minimal, // otherwise a scope puts its claims in the ID token, as in Dex and Keycloak
  features: { deviceFlow: { enabled: true }, claimsParameter: { enabled: minimal } },
  rotateRefreshToken: true, // using a refresh token twice revokes the whole login
  ttl: { IdToken: () => settings().tokenSeconds },
  findAccount(_context, sub) {
    const claims = settings().accounts[sub];
    return claims && { accountId: sub, claims: () => ({ sub, ...claims }) };
  },
});
provider.on("grant.success", (context) => fs.appendFileSync("grants", `${context.oidc.params.grant_type}\n`));
provider.on("server_error", (_context, error) => console.error(error));
provider.use(async (context, next) => {
  if (context.path === "/ci-token") {
    // Like GitHub's ACTIONS_ID_TOKEN_REQUEST_URL, for the job whose account is the bearer token.
    const token = new provider.IdToken({}, { client: await provider.Client.find(context.query.audience) });
    const claims = settings().accounts[context.get("authorization").split(" ")[1]];
    for (const [name, value] of Object.entries(claims)) token.set(name, value);
    context.body = { value: await token.issue({ use: "idtoken" }) };
    return;
  }
  await next();
  if (typeof context.body === "string") context.body = context.body.replace(/@import url\(.*?\);/g, ""); // web fonts
});

https
  .createServer({ cert: fs.readFileSync("server.crt"), key: fs.readFileSync("server.key") }, provider.callback())
  .listen(port, address, () => fs.writeFileSync("ready", ""));
