// Spanish, machine-translated from English: the frame of the page, signing in, errors.

export default {
  direction: "ltr",
  title: "Correo",
  cancel: "Cancelar",
  close: "Cerrar",
  retry: "Reintentar",
  offline: "Sin conexión. Reintentando…",
  nobody: "Nadie",
  "no-subject": "(sin asunto)",

  "sign-in.title": "Iniciar sesión",
  "sign-in.address": "Dirección de correo",
  "sign-in.password": "Contraseña",
  "sign-in.forgotten": "¿Contraseña olvidada?",
  "sign-in.stay": "Mantener la sesión en este dispositivo",
  "sign-in.do": "Iniciar sesión",
  "sign-in.not-ended": "Su sesión sigue abierta: no se puede conectar con el servidor.",

  "confirm.unsaved": "No se pudo guardar el mensaje que está escribiendo. Se perderá si cierra la sesión.",
  "confirm.unsaved-do": "Cerrar sesión igualmente",

  "sign-in.provider": "Iniciar sesión con {name}",
  "sign-in.provider-failed": "Falló el inicio de sesión en el proveedor, o usted no tiene un buzón aquí.",
  "sign-in.too-late": "Se agotó el tiempo. Vuelva a iniciar sesión.",
  "sign-in.expired": "Su sesión ha terminado. Vuelva a iniciar sesión para continuar.",
  "sign-in.draft-safe": "El texto que estaba escribiendo está a salvo.",
  "sign-in.wrong": "La dirección o la contraseña es incorrecta.",
  "sign-out": "Cerrar sesión",
  "sign-out-everywhere": "Cerrar sesión en todos los dispositivos",

  "error.unreachable": "No se puede conectar con el servidor.",
  "error.overQuota": "No queda espacio para más correo.",
  "error.forbidden": "No tiene permiso para hacer esto aquí.",
  "error.notFound": "Este elemento ya no existe.",
  "error.stateMismatch": "Esto se modificó en otro dispositivo. Revíselo de nuevo.",
  "error.other": "El servidor lo rechazó: {reason}",

  "notifications.allow": "Avisarme del correo nuevo",
  "notifications.stop": "Desactivar notificaciones",
  "notifications.new-mail": "Correo nuevo",
  "notifications.active": "Notificaciones activadas",

  "columns.menu": "Ancho de las carpetas",
  "columns.list": "Ancho de la lista",
  "hint.write": "Redactar",

  "help.use-shortcuts": "Usar atajos de teclado",
  "help.title": "Atajos de teclado",
};
