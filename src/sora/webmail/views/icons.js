// Drawings for buttons, on a field of 24 by 24, drawn with lines.

import { html, svg } from "../templates.js";
import { t } from "../texts/texts.js";

const LINES = {
  archive: "M4 5h16v4H4zM5.5 9v10h13V9M10 13h4",
  attachment: "m20 11-8.6 8.6a5 5 0 0 1-7-7L13 4a3.3 3.3 0 0 1 4.7 4.7l-8.4 8.4a1.7 1.7 0 0 1-2.4-2.4l7.8-7.7",
  back: "M19 12H5m6-7-7 7 7 7",
  bell: "M6 16.5V11a6 6 0 0 1 12 0v5.5l1.5 2h-15zM10 21h4",
  block: "M12 3.5a8.5 8.5 0 1 0 0 17 8.5 8.5 0 0 0 0-17zM6 6l12 12",
  bold: "M7 4.5h6a3.7 3.7 0 0 1 0 7.4H7zm0 7.4h7a3.8 3.8 0 0 1 0 7.6H7z",
  calendar: "M4 6h16v14H4zM4 10.5h16M8 3.5V7m8-3.5V7",
  check: "m5 12.5 4.5 4.5L19 7.5",
  clock: "M12 3.5a8.5 8.5 0 1 0 0 17 8.5 8.5 0 0 0 0-17zM12 7v5.2l3.3 2",
  close: "m6 6 12 12M18 6 6 18",
  code: "m8.5 7-5 5 5 5m7-10 5 5-5 5",
  copy: "M9 9h11v11H9zM5.5 15H4V4h11v1.5",
  down: "m6 9.5 6 6 6-6",
  download: "M12 4v11m-5-4.5 5 5 5-5M4.5 20h15",
  drafts: "m4 20 1-4L16 5l3 3L8 19zM14 7l3 3",
  enlarge: "M14 4.5h5.5V10M19.5 4.5 14 10M10 19.5H4.5V14M4.5 19.5 10 14",
  file: "M6 3.5h8l4 4v13H6zM14 3.5v4h4",
  film: "M4 5h16v14H4zm6 4 5 3-5 3z",
  filter: "M4 5h16l-6.2 7.5V19l-3.6-2v-4.5z",
  folder: "M3.5 6h6l2 2.5h9V19h-17z",
  forward: "m14 6 6 6-6 6m6-6h-9a7 7 0 0 0-7 7",
  help: "M9 9a3 3 0 1 1 4.3 2.7c-.9.5-1.3 1-1.3 2.1M12 17.3v.2M12 3a9 9 0 1 0 0 18 9 9 0 0 0 0-18z",
  inbox: "M4 13 6.5 5h11L20 13v6H4zm0 0h5l1 2.5h4l1-2.5h5",
  italic: "M10 5h8M6 19h8M14.5 5l-5 14",
  junk: "M8.3 3.5h7.4l5 5v7l-5 5H8.3l-5-5v-7zM12 8v5m0 3v.2",
  key: "M8 11.5a4 4 0 1 0 0 8 4 4 0 0 0 0-8zm2.8 1.2L20 3.5m-4.5 4.5 3 3",
  label: "M3.5 6h12l5 6-5 6h-12z",
  leave: "M14 4H5v16h9M9.5 12H20m-4-4 4 4-4 4",
  link: "M10 14a4 4 0 0 0 5.7 0l3.1-3.1a4 4 0 0 0-5.7-5.7L12 6.3M14 10a4 4 0 0 0-5.7 0l-3.1 3.1a4 4 0 0 0 5.7 5.7l1.1-1.1",
  list: "M9 6.5h11M9 12h11M9 17.5h11M4.5 6.5h.1M4.5 12h.1M4.5 17.5h.1",
  menu: "M4 7h16M4 12h16M4 17h16",
  minus: "M5 12h14",
  more: "M5.5 11.2a.8.8 0 1 0 .01 0zM12 11.2a.8.8 0 1 0 .01 0zM18.5 11.2a.8.8 0 1 0 .01 0z",
  next: "m9.5 6 6 6-6 6",
  numbers: "M10 6.5h10M10 12h10M10 17.5h10M4 5l1.5-.8V9M4 14.8a1.4 1.4 0 1 1 2.2 1.4L4 19h3",
  offline: "M4 4l16 16M8.5 15.5a5 5 0 0 1 7 0M5 12a10 10 0 0 1 4-2.4m4.5-.2A10 10 0 0 1 19 12M12 19v.1",
  people:
    "M9 5a3 3 0 1 0 0 6 3 3 0 0 0 0-6zM3 19.5a6 5.5 0 0 1 12 0M15.5 5.2a3 3 0 0 1 0 5.6m2 3.7a6 6 0 0 1 3.5 5",
  pictures: "M4 5h16v14H4zm0 11 4.5-4.5 4 4 2.5-2.5 5 5M15 9v.1",
  pdf: "M6 3.5h8l4 4v13H6zM14 3.5v4h4M10 17.5V11h2.2a1.9 1.9 0 0 1 0 3.8H10",
  plain: "M5 5h14M12 5v9M4 20 20 15",
  plus: "M12 5v14M5 12h14",
  print: "M7 9V4h10v5M7 17H4V9h16v8h-3M7 14h10v6H7z",
  quote: "M5 5v14M10 7h9M10 12h9M10 17h6",
  read: "M4 10v9.5h16V10m-16 0 8-6 8 6m-16 0 8 5.5 8-5.5",
  "reply-all": "m12 6-6 6 6 6m-6-6h8a7 7 0 0 1 7 7M7 6l-5 6 5 6",
  reply: "m10 6-6 6 6 6m-6-6h9a7 7 0 0 1 7 7",
  search: "M10.5 4a6.5 6.5 0 1 0 0 13 6.5 6.5 0 0 0 0-13zm5 11.5L20.5 20.5",
  sent: "M4 4.5 21 12 4 19.5 6 12zM6 12h7",
  settings:
    "M18.4 10.3 20.9 10.6 20.9 13.4 18.4 13.7 17.7 15.3 19.3 17.3 17.3 19.3 15.3 17.7 13.7 18.4 13.4 20.9 10.6 20.9 10.3" +
    " 18.4 8.7 17.7 6.7 19.3 4.7 17.3 6.3 15.3 5.6 13.7 3.1 13.4 3.1 10.6 5.6 10.3 6.3 8.7 4.7 6.7 6.7 4.7 8.7 6.3 10.3 " +
    "5.6 10.6 3.1 13.4 3.1 13.7 5.6 15.3 6.3 17.3 4.7 19.3 6.7 17.7 8.7zM12 9.3a2.7 2.7 0 1 0 0 5.4 2.7 2.7 0 0 0 0-5.4z",
  sheet: "M4 4.5h16v15H4zM4 9.5h16M4 14.5h16M10 4.5v15",
  slides: "M3.5 5h17v11h-17zM12 16v4m-4 0h8M8 12.5l3-3 2 2 3-3",
  sound: "M9 17.5V6l10-2v11.5M9 17.5a2.2 2.2 0 1 1-.01-.1M19 15.5a2.2 2.2 0 1 1-.01-.1",
  sort: "M8 19V5M4 9l4-4 4 4m4-4v14m-4-4 4 4 4-4",
  shrink: "M19.5 10H14V4.5M14 10l6-6M4.5 14H10v5.5M10 14l-6 6",
  star: "m12 3.5 2.6 5.4 5.9.8-4.3 4.1 1 5.9L12 16.9l-5.2 2.8 1-5.9L3.5 9.7l5.9-.8z",
  text: "M6 3.5h8l4 4v13H6zM14 3.5v4h4M9 12h6m-6 4h6",
  trash: "M4.5 6.5h15M9.5 6V4h5v2M6.5 6.5l1 13.5h9l1-13.5M10 10.5v6m4-6v6",
  underline: "M7 4.5V11a5 5 0 0 0 10 0V4.5M6 20h12",
  undo: "M8.5 5 4 9.5 8.5 14M4 9.5h10a5 5 0 0 1 0 10h-3",
  unread: "M4 6h16v12.5H4zm0 .5 8 6.5 8-6.5",
  up: "m6 14.5 6-6 6 6",
  user: "M12 4a4 4 0 1 0 0 8 4 4 0 0 0 0-8zM4.5 20.5a7.5 7.5 0 0 1 15 0",
  write: "m4 20 1-4L16 5l3 3L8 19z",
};

/** Drawings that point along the text, and the other way if it runs from right to left. */
const SIDED = ["back", "forward", "leave", "list", "next", "quote", "reply", "reply-all", "sent", "undo"];

/** Return a drawing by its name. It says nothing to a screen reader: the button needs a text of its own. */
export function icon(name) {
  const line = svg`<path d=${LINES[name]}></path>`;
  const isSided = SIDED.includes(name);
  return html`<svg class="icon ${isSided ? "sided" : ""}" viewBox="0 0 24 24" aria-hidden="true">${line}</svg>`;
}

/** Return an icon that stands for a text, which screen readers say. */
export function iconMark(drawing, key) {
  return html`<span class="mark ${drawing}" title=${t(key)}>${icon(drawing)}<span class="spoken">${t(key)}</span></span>`;
}
