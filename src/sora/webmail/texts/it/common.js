// Italian, machine-translated from English: the frame of the page, signing in, errors.

export default {
  direction: "ltr",
  title: "Posta",
  cancel: "Annulla",
  close: "Chiudi",
  retry: "Riprova",
  offline: "Nessuna connessione. Nuovo tentativo…",
  nobody: "Nessuno",
  "no-subject": "(nessun oggetto)",

  "sign-in.title": "Accesso",
  "sign-in.address": "Indirizzo email",
  "sign-in.password": "Password",
  "sign-in.forgotten": "Password dimenticata?",
  "sign-in.stay": "Mantieni l’accesso su questo dispositivo",
  "sign-in.do": "Accedi",
  "sign-in.not-ended": "La sessione è ancora aperta: il server non è raggiungibile.",

  "confirm.unsaved": "Non è stato possibile salvare il messaggio in composizione. Uscendo andrà perso.",
  "confirm.unsaved-do": "Esci comunque",

  "sign-in.provider": "Accedi con {name}",
  "sign-in.provider-failed": "L’accesso presso il provider non è riuscito, oppure qui non esiste una casella per questo account.",
  "sign-in.too-late": "Tempo scaduto. Accedere di nuovo.",
  "sign-in.expired": "La sessione è terminata. Accedere di nuovo per continuare.",
  "sign-in.draft-safe": "Il testo in corso di scrittura è al sicuro.",
  "sign-in.wrong": "L’indirizzo o la password non sono corretti.",
  "sign-out": "Esci",
  "sign-out-everywhere": "Esci da tutti i dispositivi",

  "error.unreachable": "Il server non è raggiungibile.",
  "error.overQuota": "Non c’è più spazio per altra posta.",
  "error.forbidden": "Questa operazione non è consentita qui.",
  "error.notFound": "Questo elemento non esiste più.",
  "error.stateMismatch": "L’elemento è stato modificato su un altro dispositivo. Controllarlo di nuovo.",
  "error.other": "Il server ha rifiutato: {reason}",

  "notifications.allow": "Notifica la nuova posta",
  "notifications.stop": "Disattiva le notifiche",
  "notifications.new-mail": "Nuova posta",
  "notifications.active": "Notifiche attive",

  "columns.menu": "Larghezza delle cartelle",
  "columns.list": "Larghezza dell’elenco",
  "hint.write": "Scrivi",

  "help.use-shortcuts": "Usa le scorciatoie da tastiera",
  "help.title": "Scorciatoie da tastiera",
};
