// Two OpenID Connect providers on loopback, with the public client `covey`. Prints their issuer URLs, and exits when its input ends.
//
// `staff` uses HTTPS and RS256, and issues JWT access tokens for `covey-api`, like Keycloak.
// `partner` uses HTTP and ES256, and issues opaque access tokens, so only its ID tokens identify a user.
//
// POST ISSUER/control changes {account, claims, lifetime, isDown} or rotates the key ({rotate: true}), and returns request counts.
// Usage: node provider.js CERTIFICATE KEY

import { generateKeyPairSync, randomUUID } from 'node:crypto';
import { once } from 'node:events';
import { readFileSync } from 'node:fs';
import http from 'node:http';
import https from 'node:https';
import { json } from 'node:stream/consumers';

import Provider from 'oidc-provider';

const CLAIMS = ['sub', 'email', 'groups', 'roles', 'realm_access', 'kubernetes.io', '_claim_names', '_claim_sources'];
const DAY = 86_400;

function newKey(alg) {
  const pair = alg === 'RS256' ? generateKeyPairSync('rsa', { modulusLength: 2048 }) : generateKeyPairSync('ec', { namedCurve: 'P-256' });
  return { ...pair.privateKey.export({ format: 'jwk' }), kid: randomUUID(), alg, use: 'sig' };
}

function configuration(state) {
  const claimsOf = (account) => state.accounts.get(account);
  const lifetime = () => state.lifetime;
  return {
    clients: [
      {
        client_id: 'covey',
        // A native client may redirect to any loopback port.
        application_type: 'native',
        redirect_uris: ['http://127.0.0.1/'],
        token_endpoint_auth_method: 'none',
        grant_types: ['authorization_code', 'refresh_token', 'urn:ietf:params:oauth:grant-type:device_code'],
        id_token_signed_response_alg: state.alg,
      },
    ],
    jwks: { keys: state.keys },
    cookies: { keys: ['test'], long: { sameSite: 'lax' } },
    claims: { openid: CLAIMS, profile: ['name'], email: ['email'] },
    conformIdTokenClaims: false,
    findAccount: (_, sub) => ({ accountId: sub, claims: () => ({ sub, ...claimsOf(sub) }) }),
    extraTokenClaims: (_, token) => claimsOf(token.accountId),
    interactions: { url: (_, { uid }) => `/${state.name}/interaction/${uid}` },
    issueRefreshToken: () => true,
    // Presenting a refresh token twice revokes the whole session.
    rotateRefreshToken: true,
    expiresWithSession: () => false,
    // The default page loads a font from another site.
    renderError: (context, error) => void (context.body = error),
    ttl: { AccessToken: lifetime, IdToken: lifetime, DeviceCode: 600, Grant: DAY, Interaction: 600, RefreshToken: DAY, Session: DAY },
    features: {
      devInteractions: { enabled: false },
      deviceFlow: { enabled: true },
      revocation: { enabled: true },
      resourceIndicators: {
        enabled: state.name === 'staff',
        defaultResource: () => 'urn:covey',
        useGrantedResource: () => true,
        getResourceServerInfo: () => ({ scope: '', audience: 'covey-api', accessTokenFormat: 'jwt' }),
      },
    },
  };
}

function newProvider(state) {
  const provider = new Provider(state.issuer, configuration(state));
  provider.on('server_error', (_, error) => console.error(error));
  provider.use(async (context, next) => {
    await next();
    const { route, params } = context.oidc ?? {};
    const name = params?.grant_type === 'refresh_token' ? 'refresh' : route;
    state.counts[name] = (state.counts[name] ?? 0) + 1;
    // Clients otherwise poll every 5 seconds.
    if (route === 'device_authorization' && context.status === 200) context.body.interval = 1;
  });
  return provider;
}

/** Logs in as the current account, and consents to everything. */
async function interact(provider, state, request, response) {
  const { params } = await provider.interactionDetails(request, response);
  const grant = new provider.Grant({ accountId: state.account, clientId: params.client_id });
  grant.addOIDCScope(params.scope);
  const result = { login: { accountId: state.account }, consent: { grantId: await grant.save() } };
  await provider.interactionFinished(request, response, result);
}

async function serve(name, alg, scheme, server) {
  await once(server.listen(0, '127.0.0.1'), 'listening');
  const issuer = `${scheme}://127.0.0.1:${server.address().port}/${name}`;
  const state = { name, alg, issuer, keys: [newKey(alg)], accounts: new Map(), lifetime: 600, counts: {} };
  let provider = newProvider(state);
  server.on('request', async (request, response) => {
    request.originalUrl = request.url;
    const path = request.url.slice(name.length + 1);
    if (path === '/control') {
      const { rotate, claims, ...changes } = await json(request);
      Object.assign(state, changes);
      if (claims) state.accounts.set(state.account, claims);
      if (rotate) {
        // The new key is published and used at the same time. Tokens and sessions are stored outside the instance.
        state.keys = [newKey(alg), ...state.keys];
        provider = newProvider(state);
      }
      response.end(JSON.stringify(state.counts));
    } else if (state.isDown) {
      response.writeHead(503).end();
    } else if (path.startsWith('/interaction/')) {
      await interact(provider, state, request, response).catch((error) => response.writeHead(400).end(String(error)));
    } else {
      request.url = path;
      provider.callback()(request, response);
    }
  });
  return issuer;
}

const [cert, key] = process.argv.slice(2).map((path) => readFileSync(path));
const staff = await serve('staff', 'RS256', 'https', https.createServer({ cert, key }));
const partner = await serve('partner', 'ES256', 'http', http.createServer());
console.log(JSON.stringify({ staff, partner }));
process.stdin.resume().on('end', () => process.exit());
