// The addresses to which the user's mail is forwarded.

import { call, MethodError } from "../jmap/connection.js";
import { html, nothing } from "../templates.js";
import { describeFailure } from "../mail/changes.js";
import { notify } from "../notices.js";
import { changed } from "../store.js";
import { t } from "../texts/texts.js";
import { Source } from "./section.js";

const source = new Source(async () => (await call(["Forward/read", {}]))[0]);

/** What somebody has typed and not saved yet. @type {{targets: string, shown: string, keepCopy: boolean} | null} */
let edited = null;
let failure = "";

function toForm(stored) {
  const shown = stored.targets.join("\n");
  return edited ?? { targets: shown, shown, keepCopy: stored.keepCopy };
}

async function save(event) {
  event.preventDefault();
  const form = toForm(source.value);
  const targets = form.targets.split(/[\s,;]+/).filter(Boolean);
  failure = "";
  try {
    const present = await source.read();
    // An address of the form may have passed to another person.
    if (present.targets.join("\n") !== form.shown) {
      source.value = present;
      edited = null;
      failure = t("forwarding.outdated");
      changed();
      return;
    }
    [source.value] = await call(["Forward/change", { targets, keepCopy: form.keepCopy }]);
    edited = null;
    notify({ text: t(source.value.targets.length ? "forwarding.on" : "forwarding.off") });
  } catch (error) {
    const isRefused = error instanceof MethodError && ["forbidden", "invalidArguments"].includes(error.type);
    failure = isRefused ? t("forwarding.refused", { reason: error.message }) : describeFailure(error);
  }
  changed();
}

function view(stored) {
  const form = toForm(stored);
  const isLocked = stored.permitted === "never";
  const edit = (event) => {
    const { name, type, checked, value } = event.target;
    edited = { ...form, ...edited, [name]: type === "checkbox" ? checked : value };
    changed();
  };
  return html`<form class="lines" @input=${edit} @submit=${save}>
    <p class="about">${isLocked ? t("forwarding.locked") : t("forwarding.about")}</p>
    <label>
      ${t("forwarding.targets")}
      <textarea name="targets" rows="4" spellcheck="false" ?readonly=${isLocked} .value=${form.targets}></textarea>
    </label>
    <label class="choice">
      <input type="checkbox" name="keepCopy" ?disabled=${isLocked} .checked=${form.keepCopy}> ${t("forwarding.keep")}
    </label>
    ${failure ? html`<p class="complaint" role="alert">${failure}</p>` : nothing}
    ${isLocked ? nothing : html`<div class="buttons"><button class="primary">${t("settings.save")}</button></div>`}
  </form>`;
}

/** @type {import("./page.js").Section} */
export const forwarding = {
  name: "forwarding",
  icon: "forward",
  open: () => source.load(),
  view: () => source.show(view),
};
