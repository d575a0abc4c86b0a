// Dutch, machine-translated from English: the frame of the page, signing in, errors.

export default {
  direction: "ltr",
  title: "E-mail",
  cancel: "Annuleren",
  close: "Sluiten",
  retry: "Opnieuw proberen",
  offline: "Geen verbinding. Nieuwe poging…",
  nobody: "Niemand",
  "no-subject": "(geen onderwerp)",

  "sign-in.title": "Aanmelden",
  "sign-in.address": "E-mailadres",
  "sign-in.password": "Wachtwoord",
  "sign-in.forgotten": "Wachtwoord vergeten?",
  "sign-in.stay": "Aangemeld blijven op dit apparaat",
  "sign-in.do": "Aanmelden",
  "sign-in.not-ended": "U bent nog aangemeld: de server is niet bereikbaar.",

  "confirm.unsaved": "Het bericht dat u schrijft, kon niet worden opgeslagen. Het gaat verloren als u zich afmeldt.",
  "confirm.unsaved-do": "Toch afmelden",

  "sign-in.provider": "Aanmelden met {name}",
  "sign-in.provider-failed": "Het aanmelden bij de provider is mislukt, of u hebt hier geen postvak.",
  "sign-in.too-late": "Dat duurde te lang. Meld u opnieuw aan.",
  "sign-in.expired": "Uw aanmelding is verlopen. Meld u opnieuw aan om verder te gaan.",
  "sign-in.draft-safe": "De tekst die u aan het schrijven was, is bewaard.",
  "sign-in.wrong": "Het adres of het wachtwoord is onjuist.",
  "sign-out": "Afmelden",
  "sign-out-everywhere": "Afmelden op alle apparaten",

  "error.unreachable": "De server is niet bereikbaar.",
  "error.overQuota": "Er is geen ruimte meer voor e-mail.",
  "error.forbidden": "U mag dit hier niet doen.",
  "error.notFound": "Dit bestaat niet meer.",
  "error.stateMismatch": "Dit is op een ander apparaat gewijzigd. Bekijk het opnieuw.",
  "error.other": "De server heeft geweigerd: {reason}",

  "notifications.allow": "Nieuwe e-mail melden",
  "notifications.stop": "Meldingen uitzetten",
  "notifications.new-mail": "Nieuwe e-mail",
  "notifications.active": "Meldingen staan aan",

  "columns.menu": "Breedte van de mappen",
  "columns.list": "Breedte van de lijst",
  "hint.write": "Schrijven",

  "help.use-shortcuts": "Sneltoetsen gebruiken",
  "help.title": "Sneltoetsen",
};
