// The steps of a sign-in, and changes of second factors. The admin page uses this module too.

import { sendChange } from "../unfinished-work.js";

const PATIENCE = 60_000; // milliseconds that an answer may take
const CHANGES = ["add-factor", "remove-factor", "renew-codes"];
/** The key under which a tab remembers its place while the user is at the provider. */
const PLACE = "place-before-provider";

/** A step that has failed. `status` is that of HTTP, or 0; `code` names the reason, such as "FactorRefused". */
export class StepFailed extends Error {
  /** @param {number} status @param {string} code @param {string} detail @param {object} [cause] as the server names it */
  constructor(status, code, detail, cause) {
    super(detail, { cause });
    this.status = status;
    this.code = code;
  }
}

function decode(text) {
  return Uint8Array.from(atob(text.replaceAll("-", "+").replaceAll("_", "/")), (character) => character.charCodeAt(0));
}

function encode(buffer) {
  return btoa(String.fromCharCode(...new Uint8Array(buffer))).replaceAll("+", "-").replaceAll("/", "_").replaceAll("=", "");
}

/** Return whether this page can use passkeys. They need TLS, and a host name instead of an IP address. */
export function canUsePasskeys() {
  return "PublicKeyCredential" in window && !/^[\d.]+$|^\[/.test(location.hostname);
}

/** Return those passkeys of a step or an offer that belong to the host of this page. */
export function listPasskeys({ passkeys }) {
  return passkeys.filter(({ host }) => host === location.hostname).map(({ id }) => ({ type: "public-key", id: decode(id) }));
}

/** Let the browser create or use a passkey, and return the named fields of its answer for the server. */
async function askPasskey(method, publicKey, fields) {
  let credential;
  try {
    credential = await navigator.credentials[method]({ publicKey });
  } catch (error) {
    throw new StepFailed(0, "PasskeyUnused", error.message);
  }
  const response = Object.fromEntries(fields.map((name) => [name, encode(credential.response[name])]));
  return { id: credential.id, rawId: credential.id, type: credential.type, response };
}

/**
 * The requests of one page. All methods throw `StepFailed`.
 * A `step` is the answer of `signIn` if that has a member `step`. It is null for a user who is signed in.
 */
export class SignInRequests {
  /** @param {string} path where the server takes the requests */
  constructor(path) {
    this.path = path;
  }

  async send(action, step = null, members = {}) {
    const page = location.origin + location.pathname;
    const body = JSON.stringify({ action, address: step?.address, token: step?.token, page, ...members });
    const headers = { "Content-Type": "application/json" };
    let answer, content;
    const post = async (keepalive) => {
      answer = await fetch(this.path, { method: "POST", headers, body, keepalive, signal: AbortSignal.timeout(PATIENCE) });
      content = await answer.json();
    };
    try {
      await (CHANGES.includes(action) ? sendChange(body, post) : post(false));
    } catch (error) {
      throw new StepFailed(0, "Unreachable", String(error));
    }
    if (!answer.ok) throw new StepFailed(answer.status, content.code ?? "", content.detail ?? "", content.cause);
    return content;
  }

  /** Return `{address}` if the user is signed in, and otherwise the next step: "prove" or "enrol". */
  signIn(address, password, stay = false) {
    return this.send("sign-in", null, { address, password, stay });
  }

  /** Complete a sign-in with the code of an app, or with a recovery code. */
  prove(step, code) {
    return this.send("prove", step, { code });
  }

  async proveByPasskey(step) {
    const options = { challenge: decode(step.challenge), allowCredentials: listPasskeys(step), userVerification: "discouraged" };
    const passkey = await askPasskey("get", options, ["clientDataJSON", "authenticatorData", "signature"]);
    return this.send("prove", step, { passkey });
  }

  /** Return an offer for `addTotp` and `addPasskey`. Its `secret` and `picture` are for the user's app. */
  offerFactor(step) {
    return this.send("offer-factor", step);
  }

  /** Add an app. With the first factor, the answer has `recoveryCodes`. */
  addTotp(step, { offer }, code) {
    return this.send("add-factor", step, { offer, code });
  }

  async addPasskey(step, offer, name) {
    const options = {
      challenge: decode(offer.challenge),
      rp: { name: location.hostname },
      user: { id: decode(offer.userId), name: offer.address, displayName: offer.address },
      pubKeyCredParams: offer.algorithms.map((alg) => ({ type: "public-key", alg })),
      excludeCredentials: listPasskeys(offer),
      authenticatorSelection: { userVerification: "discouraged" },
    };
    const passkey = await askPasskey("create", options, ["clientDataJSON", "attestationObject"]);
    return this.send("add-factor", step, { offer: offer.offer, passkey, name });
  }

  /** Return the name of the OpenID provider; null if there is none. */
  async findProvider() {
    return (await this.send("find-provider")).name;
  }

  /** Leave the page for the provider, which sends the user back to it. */
  async beginProvider() {
    const { url } = await this.send("begin-provider");
    sessionStorage.setItem(PLACE, location.hash);
    location.assign(url);
  }

  /** Complete the sign-in of a user who comes back from the provider, and return `{address}`; null for other users. */
  async finishProvider() {
    const { code, state, iss, error } = Object.fromEntries(new URLSearchParams(location.search));
    if (!state) return null;
    history.replaceState(null, "", location.pathname + (sessionStorage.getItem(PLACE) ?? ""));
    sessionStorage.removeItem(PLACE);
    if (error || !code) throw new StepFailed(401, "ProviderRefused", "the provider has refused the sign-in");
    return this.send("finish-provider", await this.send("redeem-code", null, { code, state, iss }));
  }
}

/**
 * Return the address and password of a link such as `http://127.0.0.1:1080/#demo@example.org:PASSWORD`, which a server
 * prints that is tried out. On other hosts such links are not followed: they could sign somebody in as somebody else.
 */
export function readTrialLink() {
  const [, address, password] = /^#([^/:%]+@[^/:%]+):([\w-]+)$/.exec(location.hash) ?? [];
  if (!address || !["127.0.0.1", "localhost", "[::1]"].includes(location.hostname)) return null;
  history.replaceState(null, "", "#/");
  return { address, password };
}
