// German: the frame of the page, signing in, errors.

export default {
  direction: "ltr",
  title: "E-Mail",
  cancel: "Abbrechen",
  close: "Schließen",
  retry: "Noch einmal versuchen",
  offline: "Keine Verbindung. Ein neuer Versuch läuft …",
  nobody: "Niemand",
  "no-subject": "(kein Betreff)",

  "sign-in.title": "Anmelden",
  "sign-in.address": "E-Mail-Adresse",
  "sign-in.password": "Passwort",
  "sign-in.forgotten": "Passwort vergessen?",
  "sign-in.stay": "Auf diesem Gerät angemeldet bleiben",
  "sign-in.do": "Anmelden",
  "sign-in.not-ended": "Sie sind noch angemeldet: Der Server ist nicht erreichbar.",

  "confirm.unsaved": "Die angefangene Nachricht konnte nicht gespeichert werden. Beim Abmelden geht sie verloren.",
  "confirm.unsaved-do": "Trotzdem abmelden",

  "sign-in.provider": "Mit {name} anmelden",
  "sign-in.provider-failed": "Die Anmeldung beim Anbieter ist fehlgeschlagen, oder es gibt hier kein Postfach für Sie.",
  "sign-in.too-late": "Das hat zu lange gedauert. Bitte melden Sie sich erneut an.",
  "sign-in.expired": "Ihre Anmeldung ist abgelaufen. Melden Sie sich erneut an, um fortzufahren.",
  "sign-in.draft-safe": "Ihr begonnener Text bleibt erhalten.",
  "sign-in.wrong": "Die Adresse oder das Passwort ist falsch.",
  "sign-out": "Abmelden",
  "sign-out-everywhere": "Auf allen Geräten abmelden",

  "error.unreachable": "Der Server ist nicht erreichbar.",
  "error.overQuota": "Für weitere E-Mails ist kein Platz mehr.",
  "error.forbidden": "Das ist hier nicht erlaubt.",
  "error.notFound": "Das gibt es nicht mehr.",
  "error.stateMismatch": "Das wurde auf einem anderen Gerät geändert. Sehen Sie es sich noch einmal an.",
  "error.other": "Der Server hat abgelehnt: {reason}",

  "notifications.allow": "Neue E-Mails melden",
  "notifications.stop": "Benachrichtigungen ausschalten",
  "notifications.new-mail": "Neue E-Mail",
  "notifications.active": "Benachrichtigungen sind an",

  "columns.menu": "Breite der Ordner",
  "columns.list": "Breite der Liste",
  "hint.write": "Schreiben",

  "help.use-shortcuts": "Tastenkürzel verwenden",
  "help.title": "Tastenkürzel",
};
