// Passes the news of the server on to the parts of the page that keep something in step with it.

const followers = new Set();

/** Call a function whenever the server tells of new states, with these by type, such as `{ Email: "…" }`. */
export function onNews(follower) {
  followers.add(follower);
}

export function spreadNews(states) {
  for (const follower of followers) follower(states);
}
