// Whether senders get an automatic answer now: people forget to end it.

import { call } from "../jmap/connection.js";
import { changed, state } from "../store.js";
import { onNews } from "./news.js";

/** Return the answer that senders get while the user is away (RFC 8621 8), and remember whether they get it now. */
export async function loadAbsence() {
  const [answer] = await call(["VacationResponse/get", { ids: ["singleton"] }]);
  const [stored] = answer.list;
  const now = Date.now();
  const hasBegun = !stored.fromDate || Date.parse(stored.fromDate) <= now;
  const isOver = stored.toDate && Date.parse(stored.toDate) <= now;
  state.isAway = stored.isEnabled && hasBegun && !isOver;
  changed();
  return stored;
}

onNews((states) => {
  if (states.VacationResponse) loadAbsence().catch(() => {});
});
