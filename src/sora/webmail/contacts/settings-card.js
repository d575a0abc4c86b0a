// Settings that follow the user to other devices. Each is one contact card on the server, which the address book hides.

import { call, changeObjects, from, MethodError } from "../jmap/connection.js";
import { onNews } from "../mail/news.js";
import { changed } from "../store.js";

export const SETTINGS_UIDS = { pictureSenders: "urn:sora:picture-senders", labels: "urn:sora:labels" };

/** A card with one property that holds entries by keys. */
export class SettingsCard {
  /** @param {string} uid @param {string} property @param {() => string} findName returns what other programs call the card */
  constructor(uid, property, findName) {
    Object.assign(this, { uid, property, findName });
    /** The entries as they were read last. */
    this.entries = {};
    /** The number of the last reading that has begun, and of the one that `entries` is from. */
    this.readings = 0;
    this.shownReading = 0;
    onNews((states) => {
      if (this.readings && (states.ContactCard || !Object.keys(states).length)) this.read().catch(() => {});
    });
  }

  /** Read the card, and return it or null. From then on, it is read again whenever it may have changed. */
  async read() {
    const number = (this.readings += 1);
    const [, { list }] = await call(
      ["ContactCard/query", { filter: { uid: this.uid } }],
      ["ContactCard/get", { "#ids": from(0, "/ids"), properties: [this.property] }],
    );
    // A later reading may be under way, but the caller relies on the entries now.
    if (number > this.shownReading) Object.assign(this, { shownReading: number, entries: list[0]?.[this.property] ?? {} });
    changed();
    return list[0] ?? null;
  }

  async findOrCreate() {
    const found = await this.read();
    if (found) return found;
    const { uid, property } = this;
    const card = { uid, kind: "application", name: { full: this.findName() }, [property]: {}, addressBookIds: { B0: true } };
    const [answer] = await call(["ContactCard/set", { create: { card } }]);
    // Another tab may have been faster.
    const { type, description, existingId } = answer.notCreated?.card ?? {};
    if (type && !existingId) throw new MethodError(type, description);
    return { id: existingId ?? answer.created.card.id, [property]: {} };
  }

  /** Set entries, and remove those that are null. `makeChanges` gets the present entries and returns the changed ones. */
  async change(makeChanges) {
    const { id, [this.property]: entries } = await this.findOrCreate();
    const changes = Object.entries(makeChanges(entries ?? {}));
    const toPath = (key) => `${this.property}/${key.replaceAll("~", "~0").replaceAll("/", "~1")}`;
    const whole = [[this.property, Object.fromEntries(changes.filter(([, entry]) => entry))]];
    const patch = Object.fromEntries(entries ? changes.map(([key, entry]) => [toPath(key), entry]) : whole);
    await changeObjects(["ContactCard/set", { update: { [id]: patch } }]);
    // The change is made, even if the card cannot be read again.
    const saved = Object.entries({ ...entries, ...Object.fromEntries(changes) }).filter(([, entry]) => entry);
    await this.read().catch(() => (this.entries = Object.fromEntries(saved)));
    changed();
  }
}
