// Draws values over time: a figure with one or two lines, the present values, and those under the pointer.

import { changed } from "./page.js";
import { html, svg } from "./webmail/templates.js";
import { locale, t } from "./webmail/texts/texts.js";

const WIDTH = 240;
const HEIGHT = 60;

const formatAmount = (value, unit) =>
  value?.toLocaleString(locale, { maximumSignificantDigits: 3, style: unit && "unit", unit }) ?? "–";

function formatAge(seconds) {
  const [unit, size] = seconds < 90 ? ["second", 1] : seconds < 5400 ? ["minute", 60] : ["hour", 3600];
  return new Intl.RelativeTimeFormat(locale, { numeric: "auto", style: "short" }).format(
    seconds < 20 ? 0 : -Math.round(seconds / size),
    unit,
  );
}

/** Return a round number that is not smaller. */
function roundUp(value) {
  const power = 10 ** Math.floor(Math.log10(value));
  return [1, 2, 5, 10].find((one) => one * power >= value * 0.999) * power;
}

function drawLine(places, values, most) {
  return values
    .map((value, at) => {
      if (value === null) return "";
      const [isFirst, isLast] = [at - 1, at + 1].map((beside) => (values[beside] ?? null) === null);
      return `${isFirst ? "M" : "L"}${places[at].toFixed(1)} ${(HEIGHT - 2 - (value / most) * (HEIGHT - 4)).toFixed(1)}${isFirst && isLast ? "h.1" : ""}`;
    })
    .join("");
}

export class Chart {
  /** The index of the moment under the pointer. */
  marked = null;

  /** `name` and the names of the `figures` are also keys of texts. `unit` is one of `Intl.NumberFormat`. */
  constructor(name, figures, unit) {
    Object.assign(this, { name, figures, unit });
  }

  mark(index) {
    this.marked = index;
    changed();
  }

  view({ ages, figures }) {
    const lines = this.figures.map((name) => ({
      label: t(`figure.${name}`),
      values: figures.find((one) => one.name === name)?.values ?? [],
    }));
    const most = roundUp(Math.max(...lines.flatMap((line) => line.values), 1));
    const places = ages.map((age) => WIDTH * (1 - age / (ages[0] || 1)));
    const marked = this.marked !== null && this.marked < ages.length ? this.marked : null;
    const point = (event) => {
      const box = event.currentTarget.getBoundingClientRect();
      const distances = places.map((place) => Math.abs(place - ((event.clientX - box.left) / box.width) * WIDTH));
      if (ages.length) this.mark(distances.indexOf(Math.min(...distances)));
    };
    const title = t(`chart.${this.name}`);
    const ranges = lines.map(({ label, values }) => {
      const known = values.filter((value) => value !== null);
      return `${label} ${known.length ? `${formatAmount(Math.min(...known))}–${formatAmount(Math.max(...known))}` : "–"}`;
    });
    return html`<figure>
      <figcaption><h3>${title}</h3><ul>${lines.map(({ label, values }) => html`<li><b>${formatAmount(values.at(marked ?? -1), this.unit)}</b> ${label}</li>`)}</ul></figcaption>
      <p class="scale">${formatAmount(most, this.unit)}</p>
      <svg viewBox="0 0 ${WIDTH} ${HEIGHT}" preserveAspectRatio="none" role="img" aria-label="${title}: ${ranges.join("; ")}"
        @pointermove=${point} @pointerleave=${() => this.mark(null)}>
        ${lines.map((line) => svg`<path d=${drawLine(places, line.values, most)}></path>`)}
        <path class="pointer" d=${marked === null ? "" : `M${places[marked]} 0V${HEIGHT}`}></path>
      </svg>
      <p><span>${formatAge(ages[0] ?? 0)}</span><span>${marked === null ? "" : formatAge(ages[marked])}</span><span>${formatAge(0)}</span></p>
    </figure>`;
  }
}
