// Whether senders get an automatic answer now: people forget to end it.

import { call } from "../jmap/connection.js";
import { changed, state } from "../store.js";
import { isPast } from "../times.js";
import { onNews } from "./news.js";

export const GET_ABSENCE = ["VacationResponse/get", { ids: ["singleton"] }];

/** Remember and return the automatic answer; `answer` is that of `GET_ABSENCE`. */
export function learnAbsence(answer) {
  [state.absence] = answer.list;
  changed();
  return state.absence;
}

export async function loadAbsence() {
  return learnAbsence((await call(GET_ABSENCE))[0]);
}

/** Return whether senders get the answer now. @returns {"on" | "off" | "planned"} */
export function findAbsenceState() {
  const { isEnabled, fromDate, toDate } = state.absence ?? {};
  if (!isEnabled || isPast(toDate)) return "off";
  return !fromDate || isPast(fromDate) ? "on" : "planned";
}

onNews((states) => {
  if (states.VacationResponse) loadAbsence().catch(() => {});
});
