// Portuguese, machine-translated from English: the frame of the page, signing in, errors.

export default {
  direction: "ltr",
  title: "E-mail",
  cancel: "Cancelar",
  close: "Fechar",
  retry: "Tentar novamente",
  offline: "Sem conexão. Nova tentativa…",
  nobody: "Ninguém",
  "no-subject": "(sem assunto)",

  "sign-in.title": "Iniciar sessão",
  "sign-in.address": "Endereço de e-mail",
  "sign-in.password": "Senha",
  "sign-in.forgotten": "Esqueceu a senha?",
  "sign-in.stay": "Manter a sessão neste dispositivo",
  "sign-in.do": "Entrar",
  "sign-in.not-ended": "A sua sessão continua aberta: o servidor está inacessível.",

  "confirm.unsaved": "Não foi possível guardar a mensagem em edição. Se sair, ela será perdida.",
  "confirm.unsaved-do": "Sair mesmo assim",

  "sign-in.provider": "Entrar com {name}",
  "sign-in.provider-failed": "O início de sessão no provedor falhou, ou não existe aqui uma caixa de correio sua.",
  "sign-in.too-late": "O tempo esgotou. Inicie sessão novamente.",
  "sign-in.expired": "A sua sessão terminou. Inicie sessão novamente para continuar.",
  "sign-in.draft-safe": "O texto que você estava escrevendo está salvo.",
  "sign-in.wrong": "O endereço ou a senha estão incorretos.",
  "sign-out": "Sair",
  "sign-out-everywhere": "Sair em todos os dispositivos",

  "error.unreachable": "O servidor está inacessível.",
  "error.overQuota": "Não há espaço para mais mensagens.",
  "error.forbidden": "Não tem permissão para fazer isto aqui.",
  "error.notFound": "Este item já não existe.",
  "error.stateMismatch": "Isto foi alterado em outro dispositivo. Verifique novamente.",
  "error.other": "O servidor recusou: {reason}",

  "notifications.allow": "Notificar novas mensagens",
  "notifications.stop": "Desativar notificações",
  "notifications.new-mail": "Nova mensagem",
  "notifications.active": "Notificações ativadas",

  "columns.menu": "Largura das pastas",
  "columns.list": "Largura da lista",
  "hint.write": "Escrever",

  "help.use-shortcuts": "Usar atalhos de teclado",
  "help.title": "Atalhos de teclado",
};
