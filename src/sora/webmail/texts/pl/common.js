// Polish, machine-translated from English: the frame of the page, signing in, errors.

export default {
  direction: "ltr",
  title: "Poczta",
  cancel: "Anuluj",
  close: "Zamknij",
  retry: "Spróbuj ponownie",
  offline: "Brak połączenia. Ponawianie próby…",
  nobody: "Nikt",
  "no-subject": "(bez tematu)",

  "sign-in.title": "Logowanie",
  "sign-in.address": "Adres e-mail",
  "sign-in.password": "Hasło",
  "sign-in.forgotten": "Nie pamiętasz hasła?",
  "sign-in.stay": "Nie wylogowuj mnie na tym urządzeniu",
  "sign-in.do": "Zaloguj się",
  "sign-in.not-ended": "Sesja nadal trwa: nie można połączyć się z serwerem.",

  "confirm.unsaved": "Nie udało się zapisać pisanej wiadomości. Po wylogowaniu zostanie utracona.",
  "confirm.unsaved-do": "Wyloguj mimo to",

  "sign-in.provider": "Zaloguj się przez {name}",
  "sign-in.provider-failed": "Logowanie u dostawcy nie powiodło się albo nie masz tu skrzynki.",
  "sign-in.too-late": "Upłynął limit czasu. Zaloguj się ponownie.",
  "sign-in.expired": "Sesja się zakończyła. Zaloguj się ponownie, aby kontynuować.",
  "sign-in.draft-safe": "Pisany tekst jest bezpieczny.",
  "sign-in.wrong": "Adres lub hasło jest nieprawidłowe.",
  "sign-out": "Wyloguj się",
  "sign-out-everywhere": "Wyloguj się na wszystkich urządzeniach",

  "error.unreachable": "Nie można połączyć się z serwerem.",
  "error.overQuota": "Brak miejsca na kolejne wiadomości.",
  "error.forbidden": "Nie masz do tego uprawnień.",
  "error.notFound": "Ten element już nie istnieje.",
  "error.stateMismatch": "Ten element zmieniono na innym urządzeniu. Sprawdź go ponownie.",
  "error.other": "Serwer odmówił: {reason}",

  "notifications.allow": "Powiadamiaj o nowej poczcie",
  "notifications.stop": "Wyłącz powiadomienia",
  "notifications.new-mail": "Nowa poczta",
  "notifications.active": "Powiadomienia są włączone",

  "columns.menu": "Szerokość folderów",
  "columns.list": "Szerokość listy",
  "hint.write": "Napisz",

  "help.use-shortcuts": "Używaj skrótów klawiszowych",
  "help.title": "Skróty klawiszowe",
};
