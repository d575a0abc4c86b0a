// French, machine-translated from English: the frame of the page, signing in, errors.

export default {
  direction: "ltr",
  title: "Courrier",
  cancel: "Annuler",
  close: "Fermer",
  retry: "Réessayer",
  offline: "Pas de connexion. Nouvelle tentative…",
  nobody: "Personne",
  "no-subject": "(sans objet)",

  "sign-in.title": "Connexion",
  "sign-in.address": "Adresse e-mail",
  "sign-in.password": "Mot de passe",
  "sign-in.forgotten": "Mot de passe oublié ?",
  "sign-in.stay": "Garder la session ouverte sur cet appareil",
  "sign-in.do": "Se connecter",
  "sign-in.not-ended": "Votre session est toujours ouverte : le serveur est injoignable.",

  "confirm.unsaved": "Le message que vous rédigez n’a pas pu être enregistré. Il sera perdu si vous vous déconnectez.",
  "confirm.unsaved-do": "Se déconnecter quand même",

  "sign-in.provider": "Se connecter avec {name}",
  "sign-in.provider-failed": "La connexion auprès du fournisseur a échoué, ou vous n’avez pas de boîte aux lettres ici.",
  "sign-in.too-late": "Le délai est dépassé. Veuillez vous reconnecter.",
  "sign-in.expired": "Votre session a pris fin. Reconnectez-vous pour continuer.",
  "sign-in.draft-safe": "Le texte que vous écriviez est conservé.",
  "sign-in.wrong": "L’adresse ou le mot de passe est incorrect.",
  "sign-out": "Se déconnecter",
  "sign-out-everywhere": "Se déconnecter de tous les appareils",

  "error.unreachable": "Le serveur est injoignable.",
  "error.overQuota": "Il n’y a plus de place pour d’autres messages.",
  "error.forbidden": "Vous n’avez pas le droit de faire cela ici.",
  "error.notFound": "Cet élément n’existe plus.",
  "error.stateMismatch": "Cet élément a été modifié sur un autre appareil. Vérifiez-le à nouveau.",
  "error.other": "Le serveur a refusé : {reason}",

  "notifications.allow": "M’avertir des nouveaux messages",
  "notifications.stop": "Désactiver les notifications",
  "notifications.new-mail": "Nouveau message",
  "notifications.active": "Notifications activées",

  "columns.menu": "Largeur des dossiers",
  "columns.list": "Largeur de la liste",
  "hint.write": "Écrire",

  "help.use-shortcuts": "Utiliser les raccourcis clavier",
  "help.title": "Raccourcis clavier",
};
