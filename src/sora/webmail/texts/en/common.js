// English: the frame of the page, signing in, errors.

export default {
  direction: "ltr",
  title: "Mail",
  cancel: "Cancel",
  close: "Close",
  retry: "Try again",
  offline: "No connection. Trying again …",
  nobody: "Nobody",
  "no-subject": "(no subject)",

  "sign-in.title": "Sign in",
  "sign-in.address": "Email address",
  "sign-in.password": "Password",
  "sign-in.forgotten": "Forgot your password?",
  "sign-in.stay": "Stay signed in on this device",
  "sign-in.do": "Sign in",
  "sign-in.not-ended": "You are still signed in: the server cannot be reached.",

  "confirm.unsaved": "The message that you are writing could not be saved. It is lost if you sign out.",
  "confirm.unsaved-do": "Sign out anyway",

  "sign-in.provider": "Sign in with {name}",
  "sign-in.provider-failed": "The sign-in at the provider has failed, or there is no mailbox for you here.",
  "sign-in.too-late": "That has taken too long. Please sign in again.",
  "sign-in.expired": "Your sign-in has ended. Sign in again to continue.",
  "sign-in.draft-safe": "The text that you were writing is safe.",
  "sign-in.wrong": "The address or the password is wrong.",
  "sign-out": "Sign out",
  "sign-out-everywhere": "Sign out on all devices",

  "error.unreachable": "The server cannot be reached.",
  "error.overQuota": "There is no room left for more mail.",
  "error.forbidden": "You may not do this here.",
  "error.notFound": "This is no longer there.",
  "error.stateMismatch": "This was changed on another device. Look at it again.",
  "error.other": "The server refused: {reason}",

  "notifications.allow": "Notify me of new mail",
  "notifications.stop": "Stop notifications",
  "notifications.new-mail": "New mail",
  "notifications.active": "Notifications are on",

  "columns.menu": "Width of the folders",
  "columns.list": "Width of the list",
  "hint.write": "Write",

  "help.use-shortcuts": "Use keyboard shortcuts",
  "help.title": "Keyboard shortcuts",
};
